// SPDX-License-Identifier: GPL-2.0-only
//! Keeps secrets off the command lines of `ipmitool` and the SNMP tools, where any user sees them.
//!
//! The stock agents pass their secrets to those *helpers* as arguments. So such an agent gets a
//! placeholder for each secret, and fenced's own program as its helper. That program finds the
//! secrets in its environment, which only root can read, and starts the real helper without the
//! placeholders. `ipmitool` reads the secrets from its environment too, and the SNMP tools from a
//! configuration file in memory.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::process::ExitCode;

use cluster_rt::config::Options;
use nix::sys::memfd::MFdFlags;
use nix::sys::memfd::memfd_create;

use crate::Metadata;
use crate::stock;

const PLACEHOLDER: &str = "withheld-by-fenced";

/// Set to the real `ipmitool`, if fenced's program is started in its place.
const IPMITOOL: &str = "FENCED_IPMITOOL";

/// Set to the lines for `snmp.conf`, if fenced's program is started with an SNMP tool's command.
const SNMP_CONF: &str = "FENCED_SNMP_CONF";

const IPMI_PASSWORD: &str = "IPMITOOL_PASSWORD";
const IPMI_KEY: &str = "IPMI_KGKEY";

/// Its `snmp.conf` is a link to the reader's standard input.
const SNMP_DIRECTORY: &str = "/run/cluster/fenced.snmp";

/// Where the SNMP tools look for `snmp.conf` by default.
const SNMP_DIRECTORIES: &str = "/etc/snmp:/usr/share/snmp:/usr/lib/snmp:/root/.snmp";

const SNMP_TOOLS: [&str; 3] = ["snmpget_path", "snmpset_path", "snmpwalk_path"];

/// The secret options of the SNMP agents, and their settings in `snmp.conf`.
const SNMP_SECRETS: [(&str, &str); 3] = [
    ("community", "defCommunity"),
    ("password", "defAuthPassphrase"),
    ("snmp_priv_passwd", "defPrivPassphrase"),
];

/// The options whose command prints a secret, and the options that this replaces.
const SCRIPTS: [(&str, &str); 2] = [
    ("password_script", "password"),
    ("snmp_priv_passwd_script", "snmp_priv_passwd"),
];

/// Environment variables for an agent.
pub(crate) type Variables = BTreeMap<&'static str, OsString>;

/// The helpers of an agent that would put secrets on their command lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Helpers(Metadata);

impl Helpers {
    /// `None` if the agent has no such helper.
    pub(crate) fn of(agent: &str, metadata: &Metadata) -> Option<Self> {
        let has = |name: &str| metadata.parameter(name).is_some();
        let is_ipmi = stock::is_ipmi(agent) && has("ipmitool_path");
        (is_ipmi || SNMP_TOOLS.into_iter().all(has)).then(|| Self(metadata.clone()))
    }

    /// Removes an option under all its names, and returns its value as a stock agent reads it.
    fn take(&self, options: &mut Options, name: &str) -> Option<String> {
        let mut value = None;
        while let Some(spelling) = self.0.name_in(options, name).map(str::to_owned) {
            value = options.remove(&spelling);
        }
        let value = value?;
        let value = value.trim_end();
        let unquoted = value
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        Some(unquoted.unwrap_or(value).to_owned())
    }

    /// Removes the scripts that print secrets, because the agent would expose their output. Returns
    /// each with the option that it sets.
    pub(crate) fn take_scripts(&self, options: &mut Options) -> Vec<(&'static str, String)> {
        let mut scripts = Vec::new();
        for (name, secret) in SCRIPTS {
            if let Some(script) = self.take(options, name) {
                self.take(options, secret);
                scripts.push((secret, script));
            }
        }
        scripts
    }

    /// Replaces the secrets by placeholders, and returns the variables that carry them instead.
    pub(crate) fn hide(&self, options: &mut Options) -> io::Result<Variables> {
        // Unlike its path, this stays valid when a package replaces or removes the program.
        let own_program = format!("/proc/{}/exe", fs::read_link("/proc/self")?.display());
        if self.0.parameter("ipmitool_path").is_some() {
            Ok(self.hide_from_ipmitool(options, &own_program))
        } else {
            Ok(self.hide_from_snmp_tools(options, &own_program))
        }
    }

    fn take_path(&self, options: &mut Options, name: &str) -> String {
        let default = self.0.parameter(name).and_then(|path| path.default.clone());
        let program = || name.trim_end_matches("_path").to_owned();
        self.take(options, name).or(default).unwrap_or_else(program)
    }

    fn hide_from_ipmitool(&self, options: &mut Options, own_program: &str) -> Variables {
        let ipmitool = self.take_path(options, "ipmitool_path");
        if stock::program(&ipmitool) != "ipmitool" {
            // A site's own program may not know `-E`.
            options.set("ipmitool_path", &ipmitool, false);
            return Variables::new();
        }
        options.set("ipmitool_path", own_program, false);
        // sudo would clear the environment, and fenced is root.
        self.take(options, "use_sudo");
        let mut variables = Variables::from([(IPMITOOL, ipmitool.into())]);
        if let Some(password) = self.take(options, "password") {
            options.set("password", PLACEHOLDER, false);
            variables.insert(IPMI_PASSWORD, password.into());
        }
        if let Some(hex) = self.take(options, "hexadecimal_kg") {
            let key = key_as_variable(&hex);
            let sent = if key.is_some() { PLACEHOLDER } else { &hex };
            options.set("hexadecimal_kg", sent, true);
            variables.extend(key.map(|key| (IPMI_KEY, key)));
        }
        variables
    }

    fn hide_from_snmp_tools(&self, options: &mut Options, own_program: &str) -> Variables {
        let mut lines = String::new();
        for (name, setting) in SNMP_SECRETS {
            if let Some(secret) = self.take(options, name) {
                options.set(name, PLACEHOLDER, false);
                let escaped = secret.replace('\\', "\\\\").replace('"', "\\\"");
                lines += &format!("{setting} \"{escaped}\"\n");
            }
        }
        if lines.is_empty() {
            return Variables::new();
        }
        for name in SNMP_TOOLS {
            let tool = self.take_path(options, name);
            options.set(name, &format!("{own_program} {tool}"), false);
        }
        Variables::from([(SNMP_CONF, lines.into())])
    }
}

/// The bytes of a key. A variable cannot have a zero byte, but `ipmitool` pads the key with those.
fn key_as_variable(hex: &str) -> Option<OsString> {
    let byte = |start: usize| u8::from_str_radix(hex.get(start..start + 2)?, 16).ok();
    let mut key: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    while key.pop_if(|last| *last == 0).is_some() {}
    (!key.is_empty() && !key.contains(&0)).then(|| OsString::from_vec(key))
}

/// If an agent has started this program as its helper, becomes the real one. Returns `None` if not.
#[must_use]
pub fn become_helper_if_asked() -> Option<ExitCode> {
    let mut arguments = without_placeholders(env::args_os().skip(1)).into_iter();
    let command = if let Some(ipmitool) = env::var_os(IPMITOOL) {
        let mut command = Command::new(ipmitool);
        command.args(arguments);
        command.args(env::var_os(IPMI_PASSWORD).map(|_| "-E"));
        command.args(env::var_os(IPMI_KEY).map(|_| "-K"));
        Ok(command)
    } else {
        let lines = env::var(SNMP_CONF).ok()?;
        let mut command = Command::new(arguments.next()?);
        command.args(arguments);
        with_snmp_conf(command, &lines)
    };
    let error = command.map_or_else(|error| error, |mut command| command.exec());
    eprintln!("fenced: cannot start the agent's helper: {error}");
    Some(ExitCode::FAILURE)
}

/// The arguments without the options whose value is the placeholder.
fn without_placeholders(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    for argument in arguments {
        if argument == PLACEHOLDER {
            kept.pop();
        } else {
            kept.push(argument);
        }
    }
    kept
}

fn with_snmp_conf(mut command: Command, lines: &str) -> io::Result<Command> {
    fs::create_dir_all(SNMP_DIRECTORY)?;
    let link = Path::new(SNMP_DIRECTORY).join("snmp.conf");
    match std::os::unix::fs::symlink("/proc/self/fd/0", link) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut file = fs::File::from(memfd_create("snmp.conf", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(lines.as_bytes())?;
    let usual = env::var("SNMPCONFPATH").unwrap_or_else(|_| SNMP_DIRECTORIES.to_owned());
    command.env("SNMPCONFPATH", format!("{usual}:{SNMP_DIRECTORY}"));
    command.stdin(file);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn helpers(agent: &str, paths: &[&str]) -> Option<Helpers> {
        let paths = paths
            .iter()
            .map(|name| format!("<parameter name='{name}'/>"));
        let text = format!(
            "<resource-agent>{}<parameter name='password' obsoletes='passwd'/>\
             <action name='off'/></resource-agent>",
            String::from_iter(paths)
        );
        Helpers::of(agent, &Metadata::parse(&text).unwrap())
    }

    fn hidden(helpers: &Helpers, lines: &str) -> (String, Variables) {
        let mut options = Options::default();
        options.add_secret_lines(lines.as_bytes()).unwrap();
        let variables = helpers.hide(&mut options).unwrap();
        (options.lines(), variables)
    }

    #[test]
    fn ipmitool_gets_its_secrets_as_variables() {
        let helpers = helpers("fence_idrac", &["ipmitool_path"]).unwrap();
        let (sent, variables) = hidden(&helpers, "passwd=\"se cret\"\nhexadecimal-kg=414200\n");
        assert!(!sent.contains("cret") && !sent.contains("4142"), "{sent}");
        assert_eq!(variables[IPMI_PASSWORD], "se cret");
        assert_eq!(variables[IPMI_KEY], "AB");
        assert_eq!(variables[IPMITOOL], "ipmitool");
    }

    #[test]
    fn what_cannot_be_hidden_is_sent_unchanged() {
        assert_eq!(helpers("fence_own", &["ipmitool_path"]), None);
        let helpers = helpers("fence_ipmilan", &["ipmitool_path"]).unwrap();
        let (sent, _) = hidden(&helpers, "hexadecimal_kg=410042\n");
        assert!(sent.contains("hexadecimal_kg=410042\n"), "{sent}");
        let own = "ipmitool_path=/opt/own\npassword=a\n";
        assert_eq!(hidden(&helpers, own), (own.to_owned(), Variables::new()));
    }

    #[test]
    fn the_snmp_tools_get_their_secrets_as_quoted_settings() {
        let helpers = helpers("fence_any_pdu", &SNMP_TOOLS).unwrap();
        let (sent, variables) = hidden(&helpers, "community=a \"b\\\n");
        assert!(sent.contains("/exe snmpwalk\n"), "{sent}");
        assert_eq!(variables[SNMP_CONF], "defCommunity \"a \\\"b\\\\\"\n");
    }
}
