// SPDX-License-Identifier: GPL-2.0-only
//! Takes secrets out of what leaves this node.
//!
//! There are two measures. The configuration is shown without the values that may be secret, even
//! if it cannot be parsed, and without comments, which can contain old passwords. In addition, each
//! secret that the configuration or the kernel's command line names is removed from all other text.

use cmand_config as config;
use cmand_config::Options;
use cmand_config::is_secret;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// Shown in place of a value.
const HIDDEN: &str = "\"***\"";

/// Keys of cluster.toml itself, which are never secret. All others are options of agents.
const KNOWN: [&str; 31] = [
    "name",
    "key_file",
    "detection_ms",
    "port",
    "expected_votes",
    "id",
    "address",
    "votes",
    "wire",
    "devices",
    "device",
    "action",
    "agent",
    "timeout_s",
    "options",
    "monitor_s",
    "ask_early",
    "tie_delay_ms",
    "secret",
    "options_file",
    "credential",
    "post_fail_delay_ms",
    "post_join_delay_ms",
    "clean_start",
    "log_debug",
    "two_node",
    "wait_for_all",
    "auto_tie_breaker",
    "last_man_standing",
    "last_man_standing_window_s",
    "absent",
];

/// Kernel parameters whose values help a diagnosis, and are never secret.
const PUBLIC_PARAMETERS: [&str; 6] = [
    "BOOT_IMAGE",
    "console",
    "crashkernel",
    "isolcpus",
    "mitigations",
    "preempt",
];

/// The parameters of the kernel's command line that may have a secret, such as the CHAP password in
/// `netroot`. The kernel's log repeats them.
#[derive(Debug, Default)]
pub(super) struct BootSecrets(Vec<String>);

impl BootSecrets {
    pub(super) fn of(command_line: &str) -> Self {
        let mut is_quoted = false;
        let parameters = command_line.split(|letter: char| {
            is_quoted ^= letter == '"';
            letter.is_whitespace() && !is_quoted
        });
        let may_be_secret = |parameter: &&str| {
            parameter.split_once('=').is_some_and(|(name, value)| {
                is_secret(name) || value.len() > 4 && !PUBLIC_PARAMETERS.contains(&name)
            })
        };
        let mut all = Vec::from_iter(parameters.filter(may_be_secret).map(str::to_owned));
        // One may be a part of another.
        all.sort_by_key(|parameter| std::cmp::Reverse(parameter.len()));
        Self(all)
    }

    /// The text without their values.
    pub(super) fn scrub(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, parameter| {
            let name = parameter.split('=').next().unwrap_or_default();
            text.replace(parameter, &format!("{name}={HIDDEN}"))
        })
    }
}

/// All secrets of a configuration.
pub(super) struct Secrets(Vec<Options>);

impl Secrets {
    /// Those in the text of a configuration, and in the files it names. None if it has mistakes:
    /// the daemons do not run with it, or have taken the secrets out themselves.
    pub(super) fn of(text: &str) -> Self {
        let Ok(config) = config::parse(text) else {
            return Self(Vec::new());
        };
        let mut all = Vec::new();
        for device in &config.fence_devices {
            all.push(device.options.clone());
            let file = device.options_file.as_ref();
            let bytes = file.and_then(|path| std::fs::read(path).ok());
            let mut more = Options::default();
            // A line that is no option leaves all of them out; fenced refuses such a file.
            if bytes.is_some_and(|bytes| more.add_secret_lines(&bytes).is_ok()) {
                all.push(more);
            }
        }
        let uses = config.nodes.iter().flat_map(|node| &node.fence);
        let uses = uses.flat_map(|method| &method.devices);
        all.extend(uses.map(|used| used.options.clone()));
        all.retain(Options::has_secrets);
        Self(all)
    }

    /// The text without any of them.
    pub(super) fn scrub(&self, text: &str) -> String {
        let mut clean = text.to_owned();
        for options in &self.0 {
            clean = options.scrub(&clean);
        }
        clean
    }
}

/// The text of a configuration, line by line, without comments and secret values.
pub(crate) fn configuration(text: &str) -> String {
    let source = Source::new(text);
    let tokens = source.lex().into_vec();
    let part = |at: usize| {
        let span = tokens[at].span();
        text.get(span.start()..span.end()).unwrap_or_default()
    };
    // Where one device says that all its options are secret, its uses are elsewhere in the file.
    let are_all_secret = (0..tokens.len()).any(|at| bare(part(at)) == "secret");
    let is_hidden = |key: &str| {
        let has_secret_name = is_secret(key) && key != "key_file";
        let is_agent_option = !KNOWN.contains(&key);
        has_secret_name || (are_all_secret && is_agent_option)
    };
    let mut shown = String::with_capacity(text.len());
    let mut key = "";
    let mut at = 0;
    while at < tokens.len() {
        match tokens[at].kind() {
            TokenKind::Comment => {}
            TokenKind::Equals if is_hidden(bare(key)) => {
                shown.push_str("= ");
                shown.push_str(HIDDEN);
                let end = end_of_value(&tokens[at + 1..]);
                // Lines keep their numbers.
                let hidden = (at + 1..at + 1 + end).map(part).collect::<String>();
                shown.extend(hidden.matches('\n'));
                at += end;
            }
            TokenKind::Whitespace => shown.push_str(part(at)),
            TokenKind::Dot
            | TokenKind::Equals
            | TokenKind::Comma
            | TokenKind::LeftSquareBracket
            | TokenKind::RightSquareBracket
            | TokenKind::LeftCurlyBracket
            | TokenKind::RightCurlyBracket
            | TokenKind::Newline
            | TokenKind::LiteralString
            | TokenKind::BasicString
            | TokenKind::MlLiteralString
            | TokenKind::MlBasicString
            | TokenKind::Atom
            | TokenKind::Eof => {
                key = part(at);
                shown.push_str(key);
            }
        }
        at += 1;
    }
    shown
}

/// A key without its quotes.
fn bare(key: &str) -> &str {
    key.trim_matches(['"', '\''])
}

/// How many tokens a value has: to the comma, bracket or line end that follows it.
fn end_of_value(tokens: &[toml_parser::lexer::Token]) -> usize {
    let mut depth = 0_u32;
    for (at, token) in tokens.iter().enumerate() {
        match token.kind() {
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => depth += 1,
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket if depth > 0 => depth -= 1,
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => return at,
            TokenKind::Comma | TokenKind::Newline if depth == 0 => return at,
            TokenKind::Eof => return at,
            TokenKind::Dot
            | TokenKind::Equals
            | TokenKind::Comma
            | TokenKind::Whitespace
            | TokenKind::Comment
            | TokenKind::Newline
            | TokenKind::LiteralString
            | TokenKind::BasicString
            | TokenKind::MlLiteralString
            | TokenKind::MlBasicString
            | TokenKind::Atom => {}
        }
    }
    tokens.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_go_in_every_form_and_lines_stay() {
        for (text, expected) in [
            (
                "password = \"a\" # b\nip = \"c\"\n",
                "password = \"***\"\nip = \"c\"\n",
            ),
            (
                "x = { password = 'a', ip = 'c' }\n",
                "x = { password = \"***\", ip = 'c' }\n",
            ),
            (
                "x = { ip = 'c', password = 'a' }\n",
                "x = { ip = 'c', password = \"***\"}\n",
            ),
            ("options.password='a'\n", "options.password= \"***\"\n"),
            ("\"password\" = 'a'\n", "\"password\" = \"***\"\n"),
            (
                "password = '''a\nb'''\nip = 1\n",
                "password = \"***\"\n\nip = 1\n",
            ),
            (
                "password = [ 'a',\n 'b' ]\nip = 1\n",
                "password = \"***\"\n\nip = 1\n",
            ),
            ("key_file = '/k'\n", "key_file = '/k'\n"),
            (
                "secret = true\nlogin = 'a'\nid = 1\n",
                "secret = \"***\"\nlogin = \"***\"\nid = 1\n",
            ),
        ] {
            assert_eq!(configuration(text), expected, "{text:?}");
        }
    }

    #[test]
    fn the_kernels_command_line_keeps_its_names_and_harmless_values() {
        let line =
            "ro console=ttyS0 panic=10 netroot=iscsi:me:hunter2@san pin=\"a b c\" x.password=a\n";
        let shown = BootSecrets::of(line).scrub(&format!("Command line: {line}"));
        assert_eq!(
            shown.replace(HIDDEN, "*"),
            "Command line: ro console=ttyS0 panic=10 netroot=* pin=* x.password=*\n"
        );
    }

    #[test]
    fn a_broken_file_hides_them_too() {
        for text in [
            "password = \"a",
            "[[x\npassword = a\n",
            "= = password == a\n}",
            "password = a",
        ] {
            let shown = configuration(text);
            assert!(
                !shown.replace("password", "").contains('a'),
                "{text:?}: {shown:?}"
            );
        }
    }

    #[test]
    fn secrets_are_taken_out_of_other_texts() {
        let config = "[cluster]\nname = \"a\"\n\
                      [[node]]\nid = 1\nname = \"n\"\naddress = \"192.0.2.1\"\n\
                      [[fence_device]]\nname = \"p\"\nagent = \"x\"\n\
                      options = { password = \"b\\\"c\" }\n";
        let secrets = Secrets::of(config);
        assert_eq!(
            secrets.scrub("said b\"c twice: b\"c"),
            "said *** twice: ***"
        );
    }
}
