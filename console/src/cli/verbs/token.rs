//! `ringmaster token`: creates the tokens of clients. A token is printed once and stored nowhere.

use jiff::{Timestamp, tz::TimeZone};
use ringmaster_ops::{
    setup::{
        init,
        tokens::{self, Grant},
    },
    staged,
};

use crate::{
    cli::{
        args::TokenVerb,
        error::{CliError, Result},
    },
    exit::{self, Exit},
    output::{self, print_lines, report},
};

pub fn run(verb: &TokenVerb) -> Result<Exit> {
    let TokenVerb::Create(args) = verb;
    let today = Timestamp::now().to_zoned(TimeZone::UTC).date();
    if let Some(expires) = args.expires.filter(|day| *day < today) {
        let why = format!("--expires {expires} is in the past; today is {today} in UTC");
        return Err(CliError::usage(why));
    }
    let (file, name) = (args.file.display(), &args.name);
    let grant = Grant {
        name: name.clone(),
        operate: args.operate,
        read: args.read.iter().map(|prefix| prefix.to_string()).collect(),
        write: args.write.iter().map(|prefix| prefix.to_string()).collect(),
        expires: args.expires,
    };
    for prefix in args.read.iter().chain(&args.write) {
        if prefix.contains(',') {
            report!(
                "warning: {:?} is one literal prefix, not a list; repeat the flag for several",
                &**prefix
            );
        }
    }
    let is_new = !args.file.exists();
    let token = tokens::create(&args.file, &grant).map_err(CliError::of_setup)?;
    print_lines([token]);
    if output::cut_off().is_some() || output::is_closed() {
        return Err(CliError::failed(format!(
            "the token was not printed; remove the table of {name} from {file}, and create it again"
        )));
    }
    let next = if init::has_cluster(staged::parent(&args.file)) {
        "`ringmaster init` prints how it gets to the nodes"
    } else {
        "copy the file to all nodes"
    };
    let new = if is_new { "the new file " } else { "" };
    report!("added {name} to {new}{file}; {next}. The token is not shown again");
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::args::Cli;

    #[test]
    fn names_and_dates_are_checked() {
        let long = "a".repeat(65);
        for bad in [
            &["a b"][..],
            &[""],
            &["\u{e4}"],
            &[&long],
            &["a", "--expires=2027-02-30"],
            &["a", "--expires=tomorrow"],
            &["a", "--expires=2027-06-30T12:00"],
        ] {
            let line = ["ringmaster", "token", "create", "--file", "t"];
            let error = Cli::try_parse_from(line.iter().chain(bad)).expect_err("refused");
            assert_eq!(error.exit_code(), 2, "{bad:?}");
        }
    }
}
