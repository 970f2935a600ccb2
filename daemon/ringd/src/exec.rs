//! Replaces this process with the binary on disk, keeping PID, terminal and arguments.
//!
//! The path is made absolute at the start, but symlinks are not resolved, so that an upgrade that replaces
//! the file or changes the link takes effect. Before this process ends for it, the new one has to pass
//! `--check` with the same arguments.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use futures_util::future::BoxFuture;
use ringd_node::{
    config::{CONFIG_VARIABLE, Config, STANDBY_VARIABLE},
    control::inspect::NextBinary,
    lifecycle::{
        start_report::Start,
        ticket::{HANDOVER_VARIABLE, Handover, StandbyTicket},
    },
};
use ringmaster_shared::release;
use tokio::{io::AsyncReadExt, time::timeout};

use crate::{
    listeners::Listeners,
    signals::{self, HANDOVER, Signals},
    user,
};

/// The flag by which a running node tests the program on disk.
pub const CHECK: &str = "check";
/// The sentence of a successful check contains it. Nodes look for it, so it must stay.
pub const CAN_START: &str = "can start";
/// A check that a node has asked for also prints this, and the PID of its parent. A wrapper script that forks would
/// keep the port open for good.
pub const ADOPTS_LISTENERS: &str = "adopts the listeners of";
/// And this, with its [`Start`] as JSON.
pub const STARTS_AS: &str = "starts as ";
/// The IP address and ports of the node that asks for a check. Any other port in the settings has to be free.
pub const OWN_PORTS: &str = "_RINGD_OWN_PORTS";
/// Reading the settings takes milliseconds, but the machine may be busy.
const CHECK_LIMIT: Duration = Duration::from_secs(10);
/// A check prints one line; another program may print anything.
const OUTPUT_MAX: u64 = 64 * 1024;

/// How to start this program again.
#[derive(Debug, Clone)]
pub struct Program {
    path: PathBuf,
    arg0: OsString,
    args: Vec<OsString>,
    /// The settings of a config file that the next process could not read.
    piped: Option<Vec<(String, String)>>,
}

/// A program that has passed its check.
#[derive(Debug, Clone)]
pub struct Checked {
    adopts_listeners: bool,
    pub start: Start,
}

impl Program {
    /// Call this first, before the working directory or the files can change.
    pub fn of_this_process() -> Self {
        let mut words = env::args_os();
        let arg0 = words.next().unwrap_or_else(|| "ringd".into());
        let here = env::current_dir().unwrap_or_default();
        let path = locate(&arg0, &here, env::var_os("PATH").as_deref(), Path::is_file)
            .or_else(|| env::current_exe().ok())
            .unwrap_or_else(|| PathBuf::from(&arg0));
        Self {
            path,
            arg0,
            args: words.collect(),
            piped: None,
        }
    }

    /// If the config file was a pipe, the next process gets its settings as variables.
    #[must_use]
    pub fn with_settings_of(mut self, config: &Config) -> Self {
        self.piped = config.layers.piped_variables();
        if self.piped.is_some() {
            self.args = without_config_flag(self.args);
        }
        self
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.arg0(&self.arg0).env_remove(STANDBY_VARIABLE);
        command.env_remove(HANDOVER_VARIABLE);
        if let Some(variables) = &self.piped {
            command
                .env_remove(CONFIG_VARIABLE)
                .envs(variables.iter().cloned());
        }
        user::restore_in(&mut command);
        command
    }

    /// [`Self::run_check`] for a node that has stopped, outside a runtime.
    pub fn check_again(&self, config: &Config) -> Result<Checked, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        runtime.block_on(self.run_check(config))
    }

    /// Returns only on failure, with the reason. `signals` are paused.
    pub fn replace(
        &self,
        checked: &Checked,
        standby: Option<&StandbyTicket>,
        handover: &Handover,
        signals: &Signals,
        listeners: &Listeners,
    ) -> String {
        let mut command = self.command();
        command.args(&self.args).env(HANDOVER, signals.handover());
        if let Some(ticket) = standby {
            command.env(STANDBY_VARIABLE, ticket.to_text());
        }
        command.env(HANDOVER_VARIABLE, handover.to_text());
        let error = if checked.adopts_listeners {
            listeners.exec(&mut command)
        } else {
            command.exec()
        };
        signals::block();
        format!("{} cannot be executed: {error}", self.path.display())
    }

    /// Fails with the reason why this program, started again as it was, would end at once.
    async fn run_check(&self, config: &Config) -> Result<Checked, String> {
        let program = self.path.display();
        is_executable_format(&self.path)
            .map_err(|why| format!("{program} cannot be executed: {why}"))?;
        self.check_version().await?;
        let mut command = self.command();
        command.arg(format!("--{CHECK}")).args(&self.args);
        command.env(HANDOVER, CHECK);
        let redis_port = config.redis_port.unwrap_or(config.port);
        command.env(
            OWN_PORTS,
            format!("{} {} {redis_port}", config.bind, config.port),
        );
        let (printed, complaint) = self.output(command).await?;
        match refusal(&printed, &complaint) {
            None => {}
            Some("") => return Err(format!("{program} ends without a message")),
            Some(why) => return Err(why.to_owned()),
        }
        let adopts = format!("{ADOPTS_LISTENERS} {}", std::process::id());
        let start = printed
            .lines()
            .find_map(|line| line.strip_prefix(STARTS_AS));
        let start = start.and_then(|json| serde_json::from_str(json).ok());
        Ok(Checked {
            adopts_listeners: printed.lines().any(|line| line == adopts),
            start: start.ok_or_else(|| format!("{program} does not report how it would start"))?,
        })
    }

    /// An older binary would pass its own check, and then be refused by the other members.
    async fn check_version(&self) -> Result<(), String> {
        let mut command = self.command();
        command.arg("--version");
        let (printed, _) = self.output(command).await?;
        match printed.split_whitespace().nth(1) {
            Some(version) if release::is_too_old(version) => Err(format!(
                "{} is version {version}, and a restart can go back only to {}",
                self.path.display(),
                release::PREVIOUS
            )),
            _ => Ok(()),
        }
    }

    /// What a command prints on standard output and standard error.
    async fn output(&self, mut command: Command) -> Result<(String, String), String> {
        let program = self.path.display();
        // it may be the config file; a pipe or a terminal stays with this process
        let is_file = Path::new("/dev/stdin").is_file();
        command.stdin(if is_file {
            Stdio::inherit()
        } else {
            Stdio::null()
        });
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("{program} cannot be executed: {error}"))?;
        let (mut printed, mut complaint) = (String::new(), String::new());
        let output = child.stdout.take().map(|out| out.take(OUTPUT_MAX));
        let errors = child.stderr.take().map(|errors| errors.take(OUTPUT_MAX));
        let (Some(mut output), Some(mut errors)) = (output, errors) else {
            return Err(format!("the output of {program} cannot be read"));
        };
        // what it prints decides, as `child_reaper` may have taken its exit code
        let both = async {
            tokio::join!(
                output.read_to_string(&mut printed),
                errors.read_to_string(&mut complaint)
            )
        };
        if timeout(CHECK_LIMIT, both).await.is_err() {
            let seconds = CHECK_LIMIT.as_secs();
            return Err(format!(
                "{program} has not checked its settings in {seconds} s"
            ));
        }
        Ok((printed, complaint))
    }
}

impl NextBinary for Program {
    fn check<'a>(&'a self, config: &'a Config) -> BoxFuture<'a, Result<Start, String>> {
        Box::pin(async { Ok(self.run_check(config).await?.start) })
    }
}

/// Why a check has failed, by its output. The reason may be empty.
fn refusal<'a>(printed: &str, complaint: &'a str) -> Option<&'a str> {
    let why = complaint.lines().last().unwrap_or_default();
    (!printed.contains(CAN_START)).then(|| why.strip_prefix("ringd: ").unwrap_or(why))
}

fn without_config_flag(args: Vec<OsString>) -> Vec<OsString> {
    let mut follows_flag = false;
    let is_kept = |arg: &OsString| {
        let is_value = std::mem::replace(&mut follows_flag, arg == "--config");
        !(is_value || follows_flag || arg.as_encoded_bytes().starts_with(b"--config="))
    };
    args.into_iter().filter(is_kept).collect()
}

/// `exec` runs text as a shell script, even the error page of a failed download.
fn is_executable_format(path: &Path) -> io::Result<()> {
    let mut start = Vec::new();
    File::open(path)?.take(2).read_to_end(&mut start)?;
    let is_text = start.first().is_none_or(u8::is_ascii) && start.first() != Some(&0x7f);
    if is_text && start != b"#!" {
        return Err(io::Error::other("it is not a program"));
    }
    Ok(())
}

/// Resolves `arg0` like a shell: a path relative to `here`, or a name looked up in `search`.
fn locate(
    arg0: &OsStr,
    here: &Path,
    search: Option<&OsStr>,
    is_file: impl Fn(&Path) -> bool,
) -> Option<PathBuf> {
    let path = Path::new(arg0);
    if path.components().count() > 1 || path.is_absolute() {
        return Some(here.join(path));
    }
    env::split_paths(search?)
        .map(|directory| here.join(directory).join(path))
        .find(|candidate| is_file(candidate))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_is_found_as_a_shell_finds_it() {
        let here = Path::new("/srv/here");
        let search = OsStr::new("/bin:tools:/usr/bin");
        let present = |p: &Path| p == Path::new("/srv/here/tools/ringd") || p.starts_with("/usr");
        let found = |arg0: &str| locate(OsStr::new(arg0), here, Some(search), present);
        let path = |p: &str| Some(PathBuf::from(p));
        assert_eq!(found("/opt/ringd"), path("/opt/ringd"));
        assert_eq!(found("target/ringd"), path("/srv/here/target/ringd"));
        assert_eq!(found("./ringd"), path("/srv/here/./ringd"));
        assert_eq!(found("ringd"), path("/srv/here/tools/ringd"));
        assert_eq!(locate(OsStr::new("ringd"), here, None, present), None);
    }

    #[test]
    fn only_programs_and_scripts_are_executed() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("ringd");
        let runs = |content: &[u8]| {
            std::fs::write(&path, content).expect("written");
            is_executable_format(&path).is_ok()
        };
        assert!(runs(b"\x7fELF\x02") && runs(b"#!/bin/sh\n"));
        assert!(!runs(b"<html>502 Bad Gateway</html>") && !runs(b"") && !runs(b"\n"));
        std::fs::remove_file(&path).expect("removed");
        assert!(is_executable_format(&path).is_err());
    }

    #[test]
    fn the_output_of_a_check_decides() {
        let passes = format!("node-1 {CAN_START} with these settings\n");
        assert_eq!(refusal(&passes, ""), None);
        let complaint = "ringd: /etc/ringd.toml: unknown key \"request\"\n";
        let why = "/etc/ringd.toml: unknown key \"request\"";
        assert_eq!(refusal("", complaint), Some(why));
        assert_eq!(refusal("", ""), Some(""));
    }
}
