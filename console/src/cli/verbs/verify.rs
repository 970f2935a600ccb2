//! `ringmaster verify`: fails if a backup is damaged, incomplete or too old.

use jiff::Timestamp;
use ringmaster_ops::{backup::verify_latest, format};

use super::backup::print;
use crate::{
    cli::{
        args::VerifyArgs,
        error::{CliError, Result},
        long_work::OBSERVER,
    },
    exit::{self, Exit},
    output::report,
};

pub async fn run(args: &VerifyArgs) -> Result<Exit> {
    let backup = verify_latest(&args.dir, OBSERVER).await?;
    print(&backup, args.output.output)?;
    let age = format::between(backup.manifest.origin.started, Timestamp::now());
    let is_too_old = args.max_age.is_some_and(|max| age > max.unsigned_abs());
    if is_too_old {
        report!("the latest backup is {} old", format::age(age));
    }
    match backup.manifest.gaps() {
        Some(gaps) => Err(CliError::failed(format!("it is incomplete: {gaps}"))),
        None => Ok(exit::ok_if(!is_too_old)),
    }
}
