//! Runs the console once, and checks that it never waits in silence.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::{
    accidents::cause_at_once,
    commands::Line,
    operator::Operator,
    story::{Accident, At},
    verdict::{Rule, Verdict},
};

/// Without output for so long, the last line has to say what the console waits for.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// After so long without output, the next line was written later than all before it.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The clusters are small, so a console that needs longer waits for something that will not come.
const RUN_MAX: Duration = Duration::from_secs(120);
/// From the first output, which is the plan, to an accident during the subcommand.
const ACCIDENT_DELAY: Duration = Duration::from_millis(150);

pub struct Ended {
    pub code: i32,
    pub out: String,
    pub err: String,
    /// The operator pressed Ctrl+C, because the console waited for a node that could not join.
    pub left_joining: bool,
}

impl Ended {
    pub fn text(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    pub fn last_line(&self) -> String {
        self.text().lines().last().unwrap_or_default().to_owned()
    }

    /// The first command that its error proposes, and that changes something.
    pub fn proposed(&self) -> Option<Line> {
        let quoted = self.err.split('`').skip(1).step_by(2);
        let mut lines = quoted.filter_map(|text| text.strip_prefix("ringmaster ").map(Line::parse));
        lines.find(|line| !line.only_reads())
    }

    /// Whether the exit code means that nothing was done.
    pub fn did_nothing(&self) -> bool {
        (2..=4).contains(&self.code)
    }
}

/// The last line of each stream since the output has paused. Two pipes do not say which of them was written last.
#[derive(Default)]
struct Burst {
    lines: [String; 2],
    read: Option<Instant>,
}

impl Burst {
    fn add(&mut self, stream: usize, line: &str) {
        if self.read.is_some_and(|read| read.elapsed() > PAUSE_MIN) {
            self.lines = Default::default();
        }
        line.clone_into(&mut self.lines[stream]);
        self.read = Some(Instant::now());
    }

    fn explains_wait(&self) -> bool {
        let words = ["wait", "epoch ", "trying again"];
        self.lines.iter().any(|line| {
            line.starts_with("counting") || words.iter().any(|word| line.contains(word))
        })
    }
}

fn is_held_up(line: &str) -> bool {
    ["held up by", "Ctrl+C stops waiting"]
        .iter()
        .any(|words| line.contains(words))
}

/// `start` and `restart NODE` wait longer than [`RUN_MAX`] for a join, because a script may start the seed in the meantime.
fn waits_for_join(line: &str) -> bool {
    line.starts_with("ringmaster: still waiting: ") && line.contains(" is joining, waiting for ")
}

fn interrupt(console: &tokio::process::Child) {
    let pid = console
        .id()
        .and_then(|pid| Pid::from_raw(pid.cast_signed()));
    kill_process(pid.expect("it runs"), Signal::INT).expect("interrupted");
}

impl Operator {
    pub async fn console(
        &mut self,
        words: &[impl AsRef<str>],
        mut accident: Option<At<Accident>>,
    ) -> Verdict<Ended> {
        let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        let (line, is_json) = (words.join(" "), words.contains(&"json"));
        self.note(&format!("$ ringmaster {line}"));
        let mut command = tokio::process::Command::from(self.site.console(&self.site.endpoints()));
        command
            .args(&words)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command
            .kill_on_drop(true)
            .spawn()
            .expect("the console starts");
        let mut out = BufReader::new(child.stdout.take().expect("piped")).lines();
        let mut err = BufReader::new(child.stderr.take().expect("piped")).lines();
        let mut ended = Ended {
            code: 0,
            out: String::new(),
            err: String::new(),
            left_joining: false,
        };
        let (mut began, mut last) = (Instant::now(), String::new());
        let mut burst = Burst::default();
        // the ID and the host of the node that an accident hits, or of both ends of a cut
        let mut victim: Vec<String> = Vec::new();
        loop {
            let left = RUN_MAX.saturating_sub(began.elapsed());
            // a subcommand that reads all keys is at work, and reports that once a minute
            let explains = words[0] == "backup" || words[0] == "list" || burst.explains_wait();
            let next = async {
                tokio::select! {
                    Ok(Some(line)) = out.next_line() => Some((line, 0, &mut ended.out)),
                    Ok(Some(line)) = err.next_line() => Some((line, 1, &mut ended.err)),
                    else => None,
                }
            };
            let limit = if explains {
                left
            } else {
                left.min(SILENCE_MAX)
            };
            match tokio::time::timeout(limit, next).await {
                Ok(Some((printed, stream, all))) => {
                    burst.add(stream, &printed);
                    all.push_str(&printed);
                    all.push('\n');
                    last = printed;
                }
                Ok(None) => break,
                Err(_) if limit < left => {
                    return Rule::ExplainsWaits
                        .broken(format!("`{line}` is silent after `{last}`"));
                }
                // the subcommand names the node that holds it up, and only the operator can bring that back
                Err(_) if is_held_up(&last) && victim.iter().any(|name| last.contains(name)) => {
                    interrupt(&child);
                    (began, last, victim) = (Instant::now(), "Ctrl+C".to_owned(), Vec::new());
                    burst = Burst::default();
                }
                Err(_) if waits_for_join(&last) => {
                    interrupt(&child);
                    (began, last, ended.left_joining) = (Instant::now(), "Ctrl+C".to_owned(), true);
                    burst = Burst::default();
                }
                Err(_) => {
                    return Rule::ExplainsWaits.broken(format!("`{line}` does not end: {last}"));
                }
            }
            if !is_json {
                self.note(&format!("    {last}"));
            }
            if let Some(accident) = accident.take() {
                tokio::time::sleep(ACCIDENT_DELAY).await;
                self.note(&format!("== {accident}"));
                cause_at_once(&mut self.site, accident);
                let hit = if accident.0 == Accident::Cut { 2 } else { 1 };
                let machines = self.site.machines.iter().cycle().skip(accident.1).take(hit);
                victim = machines
                    .flat_map(|m| [m.id.clone(), m.name.clone()])
                    .collect();
            }
        }
        ended.code = child.wait().await.expect("it ends").code().unwrap_or(-1);
        self.note(&format!("    exit code {}", ended.code));
        Ok(ended)
    }
}
