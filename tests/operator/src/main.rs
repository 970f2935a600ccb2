//! A test operator: causes accidents on real nodes, runs subcommands, and then follows the doctor.
//!
//! It uses only config files, signals, the console and the REST API. [`verdict::Rule`] lists what it checks.

mod accidents;
mod by_hand;
mod client;
mod commands;
mod console;
mod draw;
mod follow;
mod judge;
mod operator;
mod report;
mod runs;
mod site;
mod story;
mod verdict;

use std::{
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, Parser, Subcommand};
use test_support::{binaries::workspace, process::profile_dir, released::LATEST};

use crate::{runs::Runs, story::Story};

/// Causes accidents on real nodes, runs subcommands, and follows the doctor. Needs root, `ip` and `tc`.
#[derive(Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Stories that run at the same time
    #[arg(long, default_value_t = 8)]
    jobs: usize,
    /// Where the transcripts of failed stories stay
    #[arg(long, default_value_os_t = workspace().join("target/operator"))]
    transcripts: PathBuf,
    /// Look for the shortest form of each story that fails
    #[arg(long)]
    shrink: bool,
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Clone, Args)]
pub struct Programs {
    #[arg(long, default_value_os_t = profile_dir().join("ringd"))]
    ringd: PathBuf,
    #[arg(long, default_value_os_t = profile_dir().join("ringmaster"))]
    ringmaster: PathBuf,
    /// The ringd of the accident `older-binary`
    #[arg(long, default_value_os_t = LATEST.programs().ringd)]
    older: PathBuf,
}

#[derive(Subcommand)]
enum Mode {
    /// Try every subcommand in every standing state
    Pairs {
        /// Only the states that contain one of these texts
        states: Vec<String>,
    },
    /// Draw stories, one from each seed
    Stories {
        #[arg(long, default_value_t = 1)]
        first_seed: u64,
        /// Begin no story after this time
        #[arg(long, default_value_t = 30)]
        minutes: u64,
    },
    /// Play these stories, such as "3 kill:2 restart-clean"
    Play { stories: Vec<Story> },
    /// Plays one story inside `tests/isolate`, and prints its report
    #[command(hide = true)]
    Isolated { root: PathBuf, story: Story },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Options {
        programs,
        jobs,
        transcripts,
        shrink,
        mode,
    } = Options::parse();
    let mut runs = Runs {
        programs,
        transcripts,
        jobs,
        shrinks: shrink,
        deadline: None,
    };
    let stories: Box<dyn Iterator<Item = Story>> = match mode {
        Mode::Isolated { root, story } => {
            let report = Box::pin(operator::play(runs.programs, &root, &story)).await;
            println!("{}", serde_json::json!(report));
            return ExitCode::SUCCESS;
        }
        Mode::Pairs { states } => Box::new(draw::pairs().into_iter().filter(move |story| {
            let state = Story {
                choices: Vec::new(),
                ..story.clone()
            }
            .to_string();
            states.is_empty() || states.iter().any(|wanted| state.contains(wanted))
        })),
        Mode::Stories {
            first_seed,
            minutes,
        } => {
            runs.deadline = Some(Instant::now() + Duration::from_secs(60 * minutes));
            Box::new((first_seed..).map(draw::story))
        }
        Mode::Play { stories } => Box::new(stories.into_iter()),
    };
    if runs.play_all(stories).await {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
