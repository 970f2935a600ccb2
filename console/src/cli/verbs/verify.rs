//! `ringmaster verify`: fails if a backup is damaged, incomplete or too old, or if the latest ones are suspect.

use jiff::Timestamp;
use ringmaster_ops::data::{
    archive::Choice,
    backup::{age_fault, verify},
};

use super::backup::print;
use crate::{
    cli::{args::VerifyArgs, error::Result, long_work::OBSERVER},
    exit::{self, Exit},
    output::report,
};

pub async fn run(args: &VerifyArgs) -> Result<Exit> {
    let now = Timestamp::now();
    let choice = Choice::of(&args.dir, None, now)?;
    verify(&choice, OBSERVER).await?;
    let backup = &choice.backup;
    print(backup, args.output.output)?;
    for warning in &choice.warnings {
        report!("{warning}");
    }
    let max_age = args.max_age;
    let (suspects, gaps) = (choice.suspects.as_ref(), backup.manifest.gaps());
    let faults = [
        suspects.map(|why| {
            format!("{why}. Restore the keys, or accept the loss: as `doctor` shows if a node reports it, or else with `backup --new-baseline`")
        }),
        max_age.and_then(|max| age_fault(backup, max, now)),
        gaps.map(|gaps| format!("it is incomplete: {gaps}")),
    ];
    for fault in faults.iter().flatten() {
        report!("{fault}");
    }
    Ok(exit::ok_if(faults.iter().all(Option::is_none)))
}
