// SPDX-License-Identifier: GPL-2.0-only
//! Why a command over ssh has failed. ssh, sudo and the shell say that only in words.

use std::process::Output;

use cluster_cli::Failure;
use cluster_cli::one_line;

/// The failure of a command on the machine `name`. `user` is that of `--user`.
pub(super) fn of(output: &Output, name: &str, user: Option<&str>) -> Failure {
    let errors = String::from_utf8_lossy(&output.stderr);
    // A cloud image refuses root with a line on standard output.
    let said = last_line(&errors).or_else(|| last_line(&String::from_utf8_lossy(&output.stdout)));
    let cause = said.unwrap_or_else(|| format!("no reply ({})", output.status));
    let login = user.map_or_else(|| name.to_owned(), |user| format!("{user}@{name}"));
    let is_under_sudo = std::env::var_os("SUDO_USER").is_some();
    Failure::new(&cause)
        .on(name)
        .next(remedy(&format!("{errors}\n{cause}"), &login, is_under_sudo))
}

/// The last line follows any banner.
fn last_line(text: &str) -> Option<String> {
    let line = text.lines().rfind(|line| !line.trim().is_empty())?;
    Some(one_line(line.trim().trim_end_matches('.')))
}

fn remedy(said: &str, login: &str, is_under_sudo: bool) -> String {
    let has = |sign: &str| said.contains(sign);
    if has("IDENTIFICATION HAS CHANGED") {
        "its host key has changed; find out why before you trust it".to_owned()
    } else if has("Host key verification failed") {
        let sudo = if is_under_sudo { "sudo " } else { "" };
        format!("run `{sudo}ssh {login}` once, and check its host key")
    } else if has("Permission denied (") && is_under_sudo {
        format!("under sudo, ssh uses root's keys and not yours; run `sudo ssh-copy-id {login}`")
    } else if has("Permission denied (") {
        format!("run `ssh-copy-id {login}`, or name another account with --user")
    } else if has("login as the user") {
        "name that account with --user".to_owned()
    } else if has("cman_tool: command not found") || has(": not found") {
        "install Conclave's packages there".to_owned()
    } else if has("sudo: ") {
        "log in as root, or allow sudo without a password".to_owned()
    } else {
        format!("check that the machine is on, and that `ssh {login}` works")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use super::*;

    #[test]
    fn a_machine_that_names_its_user_is_quoted() {
        let output = Output {
            status: ExitStatus::from_raw(142 << 8),
            stdout: b"Please login as the user \"debian\" rather than the user \"root\".\n\n"
                .into(),
            stderr: Vec::new(),
        };
        assert_eq!(
            of(&output, "n2", None).to_string(),
            "n2: Please login as the user \"debian\" rather than the user \"root\"; name that \
             account with --user"
        );
    }

    #[test]
    fn under_sudo_the_missing_key_is_that_of_root() {
        let denied = "adm1@n2: Permission denied (publickey)";
        assert!(remedy(denied, "adm1@n2", true).ends_with("`sudo ssh-copy-id adm1@n2`"));
        assert!(remedy(denied, "adm1@n2", false).starts_with("run `ssh-copy-id adm1@n2`"));
    }
}
