//! Which stories are played: every pair of a standing state and a subcommand, and stories from a seed.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use strum::IntoEnumIterator;

use crate::story::{Accident, At, Step, Story, Subcommand};

const STEPS_MAX: usize = 6;

/// The standing states that are more than one accident to node-2 of three. Node-1 is the seed of the others.
const FURTHER_STATES: [&str; 13] = [
    "1",
    "2",
    "3",
    "5",
    "5 replicas-up",
    "5 replicas-up kill:2 kill:3",
    "3 replicas-down",
    "3 drain:2",
    "3 standby:2",
    "3 leave:1",
    "3 kill:2 candidate",
    "3 kill:2 kill:3",
    "3 wipe:2 restart-rolling+kill:2",
];

/// One story for each standing state, with every subcommand as a choice.
pub fn pairs() -> Vec<Story> {
    let accidents = Accident::iter().map(|accident| format!("3 {accident}:2"));
    let states = FURTHER_STATES
        .map(str::to_owned)
        .into_iter()
        .chain(accidents);
    let with_choices = |state: String| {
        let mut story: Story = state.parse().expect("a valid story");
        for subcommand in Subcommand::iter() {
            story.choices.push(At(subcommand, 1));
            if subcommand.names_node() && !story.steps.is_empty() {
                story.choices.push(At(subcommand, 0));
            }
        }
        story
    };
    states.map(with_choices).collect()
}

/// The subcommands that an operator would think of next. Others are mostly refused.
fn likely_after(step: Step) -> &'static [Subcommand] {
    #[allow(clippy::enum_glob_use, reason = "the lists name most variants")]
    use Subcommand::*;
    match step {
        Step::Accident(At(accident, _)) => match accident {
            Accident::Kill | Accident::Stop | Accident::Pause | Accident::Rename => {
                &[Remove, Replace, RestartCleanWithout]
            }
            Accident::Split | Accident::Stray => &[Adopt, RestartCleanMerge],
            Accident::WrongSeed => &[StartSeed],
            Accident::Candidate => &[Join, Replace],
            Accident::Joining | Accident::StalledJoin => &[Cancel],
            Accident::Wipe | Accident::WipeTwo | Accident::OldCopy => &[Refill, Repair, Leave],
            Accident::OtherRestart | Accident::LostConsole => &[RestartFinish, RestartAbort],
            _ => &[
                Restart,
                RestartOutdated,
                RestartRolling,
                RestartClean,
                Standby,
            ],
        },
        Step::Run(At(Drain, _), _) => &[Resume],
        Step::Run(At(Standby, _), _) => &[Start],
        Step::Run(At(PlanLeave, _), _) => &[Apply],
        Step::Run(At(Backup, _), _) => &[Restore],
        Step::Run(At(Put, _), _) => &[Revert],
        Step::Run(..) => &[],
    }
}

/// Accidents that take no time, so that they can fall into a subcommand.
const SUDDEN: [Accident; 6] = [
    Accident::Kill,
    Accident::Stop,
    Accident::Pause,
    Accident::Cut,
    Accident::Typo,
    Accident::Firewall,
];

pub fn story(seed: u64) -> Story {
    let rng = &mut StdRng::seed_from_u64(seed);
    let members = *pick(rng, &[1, 2, 3, 3, 3, 3, 4, 5]);
    let accidents: Vec<Accident> = Accident::iter().collect();
    let subcommands: Vec<Subcommand> = Subcommand::iter().collect();
    let mut steps: Vec<Step> = Vec::new();
    for _ in 0..rng.random_range(3..=STEPS_MAX) {
        let earlier = steps.choose(rng).copied();
        let any_node = rng.random_range(0..members);
        if earlier.is_none() || rng.random_bool(0.4) {
            steps.push(Step::Accident(At(*pick(rng, &accidents), any_node)));
            continue;
        }
        let likely = earlier.filter(|_| rng.random_bool(0.6)).and_then(|step| {
            let (Step::Accident(At(_, node)) | Step::Run(At(_, node), _)) = step;
            Some(At(*likely_after(step).choose(rng)?, node))
        });
        let subcommand = likely.unwrap_or_else(|| At(*pick(rng, &subcommands), any_node));
        let during = At(*pick(rng, &SUDDEN), rng.random_range(0..members));
        steps.push(Step::Run(
            subcommand,
            rng.random_bool(0.15).then_some(during),
        ));
    }
    Story {
        members,
        steps,
        choices: Vec::new(),
    }
}

fn pick<'a, T>(rng: &mut StdRng, all: &'a [T]) -> &'a T {
    all.choose(rng).expect("the list is not empty")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_story_can_be_played_from_its_text() {
        for story in pairs().into_iter().chain((0..200).map(story)) {
            assert_eq!(story.to_string().parse(), Ok(story));
        }
    }
}
