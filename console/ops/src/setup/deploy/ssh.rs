//! Runs a shell script as root on a machine, through the operator's own `ssh`.
//!
//! - The script travels on standard input, so no argument list on either side has any of it.
//! - The remote command is constant, and the host is never an option.
//! - Nothing prompts the operator, and no machine takes longer than the timeout.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Seek},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use ringmaster_shared::list::with_commas;
use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

use crate::format::shell_word;

/// Every login shell reads this alike.
const AS_ROOT: &str = r#"sh -c 'if [ "$(id -u)" = 0 ]; then exec sh; else exec sudo -n sh; fi'"#;
/// As `scp` does, they override what the operator's configuration has for interactive sessions.
const OPTIONS: [&str; 4] = [
    "-T",
    "-oBatchMode=yes",
    "-oClearAllForwardings=yes",
    "-oRemoteCommand=none",
];
/// Begins the lines of a script's `report`; the startup files of a login shell may print others.
const MARK: &str = "ringmaster-deploy";
/// The exit code of `ssh` for its own errors.
const SSH_FAILED: i32 = 255;
/// Of a failed login: a jump host or a login script may report the cause before the last line.
const ERROR_LINES: usize = 3;
/// A machine reports its tokens file, which may have 16 MiB.
const OUTPUT_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Clone)]
pub struct Ssh {
    pub program: String,
    pub arguments: Vec<String>,
    /// For one script. A third of it is for the connection.
    pub timeout: Duration,
}

/// The values that a script has passed to `report NAME VALUE`.
pub(super) type Reported = BTreeMap<String, String>;

impl Ssh {
    /// An error is a message for the operator.
    pub(super) async fn run(&self, host: &str, script: &str) -> Result<Reported, String> {
        // a ProxyCommand passes the host to a shell
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_:".contains(c);
        if host.starts_with('-') || !host.chars().all(is_plain) {
            return Err(format!(
                "{host:?} is not a host name or an address; correct it with `ringmaster init`"
            ));
        }
        // within braces, a shell runs none of a script that arrives incomplete
        let script = format!(
            "{{\nset -eu\nreport() {{ printf '\\n{MARK} %s %s\\n' \"$1\" \"$2\"; }}\nreport started yes\n{script}\n}} </dev/null\n"
        );
        let (status, out, err) = timeout(self.timeout, self.output(host, &script))
            .await
            .map_err(|_| {
                format!(
                    "{host} did not finish within {} s",
                    self.timeout.as_secs_f32()
                )
            })?
            .map_err(|why| format!("cannot run {}: {why}", self.program))?;
        let reported = out.lines().filter_map(|line| {
            let (name, value) = line.strip_prefix(MARK)?.trim_start().split_once(' ')?;
            Some((name.to_owned(), value.to_owned()))
        });
        let reported: Reported = reported.collect();
        let has_started = reported.contains_key("started");
        if status.success() && has_started {
            return Ok(reported);
        }
        // a login that only prints a notice, such as the user to log in as, uses standard output
        let printed = if has_started { err } else { out + "\n" + &err };
        let last = |count: usize| {
            let lines = printed
                .lines()
                .map(|line| line.trim().trim_end_matches('.'));
            let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
            match &lines[lines.len().saturating_sub(count)..] {
                [] => format!("{} ended with {status}", self.program),
                lines => with_commas(lines),
            }
        };
        Err(match (status.code(), has_started) {
            (Some(SSH_FAILED), _) => format!(
                "{}; `{}` must work without a prompt",
                last(ERROR_LINES),
                self.command_line(host, "true")
            ),
            (_, false) => format!(
                "{}; the user must be root, or have sudo without a password",
                last(ERROR_LINES)
            ),
            (_, true) => last(1).trim_start_matches("ringmaster: ").to_owned(),
        })
    }

    /// For the operator's shell. `command` needs no quotes.
    pub(super) fn command_line(&self, host: &str, command: &str) -> String {
        let words = [&self.program].into_iter().chain(&self.arguments);
        let words: Vec<String> = words.map(|word| shell_word(word)).collect();
        format!("{} {} {command}", words.join(" "), shell_word(host))
    }

    async fn output(&self, host: &str, script: &str) -> io::Result<(ExitStatus, String, String)> {
        // a pipe would stay open for as long as the master of a shared connection runs
        let (out, err) = (tempfile::tempfile()?, tempfile::tempfile()?);
        let connect_s = self.timeout.as_secs().div_ceil(3).max(1);
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .args(OPTIONS)
            .arg(format!("-oConnectTimeout={connect_s}"))
            .args(["--", host, AS_ROOT])
            // the ssh to a jump host does not inherit BatchMode
            .env("SSH_ASKPASS", "false")
            .env("SSH_ASKPASS_REQUIRE", "force")
            .stdin(Stdio::piped())
            .stdout(out.try_clone()?)
            .stderr(err.try_clone()?)
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // if ssh has ended early, its own message has the reason
            let _ = input.write_all(script.as_bytes()).await;
        }
        Ok((child.wait().await?, text_of(out)?, text_of(err)?))
    }
}

fn text_of(mut file: File) -> io::Result<String> {
    let mut content = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut content)?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}
