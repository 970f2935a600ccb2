//! Plays many stories, each in a process with namespaces of its own, and prints the faults and the counts.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::{self, File},
    path::PathBuf,
    sync::Mutex,
    time::Instant,
};

use futures_util::future::join_all;
use test_support::{binaries::workspace, process};

use crate::{
    Programs,
    story::{Step, Story},
    verdict::{Fault, Report, Rule},
};

pub struct Runs {
    pub programs: Programs,
    /// The transcripts of the stories that fail stay here.
    pub transcripts: PathBuf,
    pub jobs: usize,
    pub shrinks: bool,
    /// No story begins after it.
    pub deadline: Option<Instant>,
}

#[derive(Default)]
struct Totals {
    stories: usize,
    failed: usize,
    pairs: usize,
    keys_checked: usize,
    runs: BTreeMap<String, [usize; 3]>,
}

impl Runs {
    /// Returns whether all stories have passed.
    pub async fn play_all(&self, stories: impl Iterator<Item = Story>) -> bool {
        fs::create_dir_all(&self.transcripts).expect("a directory for the transcripts");
        let (stories, totals) = (Mutex::new(stories), Mutex::new(Totals::default()));
        let next = || {
            stories
                .lock()
                .expect("one thread")
                .next()
                .filter(|_| self.deadline.is_none_or(|end| Instant::now() < end))
        };
        let job = async |_| {
            while let Some(story) = next() {
                self.play_choices(story, &totals).await;
            }
        };
        join_all((0..self.jobs).map(job)).await;
        let totals = totals.into_inner().expect("one thread");
        println!("{:<32} succeeded  refused  failed", "subcommand");
        for (name, [succeeded, refused, failed]) in &totals.runs {
            println!("{name:<32} {succeeded:>9} {refused:>8} {failed:>7}");
        }
        let Totals {
            stories,
            failed,
            pairs,
            keys_checked,
            ..
        } = totals;
        println!(
            "{stories} stories with {pairs} pairs, {keys_checked} keys checked; {failed} failed"
        );
        failed == 0 && stories > 0
    }

    /// Plays the story again until all its choices were tried.
    async fn play_choices(&self, mut story: Story, totals: &Mutex<Totals>) {
        loop {
            let report = self.play(&story).await;
            let tried: Vec<_> = story.choices.drain(..report.choices).collect();
            if let Some(fault) = &report.fault {
                let mut failed = Story {
                    choices: Vec::new(),
                    ..story.clone()
                };
                failed
                    .steps
                    .extend(tried.last().map(|choice| Step::Run(*choice, None)));
                println!("FAILED  {failed}\n        {}: {}", fault.rule, fault.what);
                if self.shrinks {
                    println!(
                        "        shrinks to: {}",
                        self.shrink(failed, fault.rule).await
                    );
                }
            }
            let mut totals = totals.lock().expect("one thread");
            totals.stories += 1;
            totals.failed += usize::from(report.fault.is_some());
            totals.pairs += report.choices;
            totals.keys_checked += report.keys_checked;
            for (name, counts) in report.runs {
                let sums = totals.runs.entry(name).or_default();
                sums.iter_mut()
                    .zip(counts)
                    .for_each(|(sum, count)| *sum += count);
            }
            if story.choices.is_empty() || tried.is_empty() {
                return;
            }
        }
    }

    /// A story that breaks the same rule, and that passes without any one of its steps.
    async fn shrink(&self, mut story: Story, rule: Rule) -> Story {
        let mut smaller = VecDeque::from(story.smaller());
        while let Some(candidate) = smaller.pop_front() {
            if self
                .play(&candidate)
                .await
                .fault
                .is_some_and(|fault| fault.rule == rule)
            {
                smaller = candidate.smaller().into();
                story = candidate;
            }
        }
        story
    }

    async fn play(&self, story: &Story) -> Report {
        let name = Story {
            choices: story.choices.iter().take(1).copied().collect(),
            ..story.clone()
        };
        let name = name.to_string().replace(" | ", " from ").replace(' ', "_");
        // `upload-artifact` rejects these in a file name
        let name = name.replace([':', '"', '<', '>', '|', '*', '?'], "-");
        let path = self.transcripts.join(name);
        let root = tempfile::tempdir().expect("a temporary directory");
        let Programs {
            ringd,
            ringmaster,
            older,
        } = &self.programs;
        let mut command = process::async_command(workspace().join("tests/isolate"));
        command.arg(std::env::current_exe().expect("its own path"));
        for (flag, program) in [
            ("--ringd", ringd),
            ("--ringmaster", ringmaster),
            ("--older", older),
        ] {
            command.arg(flag).arg(program);
        }
        command
            .arg("isolated")
            .arg(root.path())
            .arg(story.to_string());
        command
            .stderr(File::create(&path).expect("a transcript"))
            .stdout(std::process::Stdio::piped());
        let output = command
            .kill_on_drop(true)
            .spawn()
            .expect("it starts")
            .wait_with_output()
            .await;
        let report = serde_json::from_slice(&output.expect("it ends").stdout);
        let mut report = report.unwrap_or_else(|_| Report {
            fault: Some(Fault {
                rule: Rule::Setup,
                what: "the operator has crashed".to_owned(),
            }),
            ..Report::default()
        });
        match &mut report.fault {
            Some(fault) => fault.what = format!("{}\n        {}", fault.what, path.display()),
            None => _ = fs::remove_file(path),
        }
        report
    }
}
