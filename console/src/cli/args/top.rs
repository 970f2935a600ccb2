//! `top` and `du`.

use std::{io::IsTerminal, time::Duration};

use clap::{Args, builder::RangedU64ValueParser};
use jiff::Timestamp;
use ringmaster_shared::{
    api::top::{PAST_SECONDS, ROWS_DEFAULT, ROWS_MAX, TopQuery},
    time,
};

use super::values::OutputArgs;
use crate::output::Output;

/// Rows of each list of a report, so that all fit a screen or two.
const TOP_ROWS: usize = 10;

/// Show the prefixes, keys and clients that cause the load, with locks and slow requests.
///
/// On a terminal, and without the options below, it opens the dashboard on Top. Otherwise it prints one report.
#[derive(Debug, Clone, Args)]
pub struct TopArgs {
    /// Only keys that begin with this
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: String,
    /// Only clients whose token has this name
    #[arg(long, value_name = "NAME")]
    token_name: Option<String>,
    /// Only clients with this address
    #[arg(long, value_name = "IP")]
    address: Option<String>,
    /// Only clients with this User-Agent, without its version
    #[arg(long, value_name = "NAME")]
    agent: Option<String>,
    /// The load of so long ago, such as 10m, or at this time; the nodes keep an hour
    #[arg(long, value_name = "AGE|TIME", value_parser = moment)]
    at: Option<Moment>,
    /// Rows of each list [default: 10]
    #[arg(long, value_name = "NUMBER", value_parser = rows())]
    limit: Option<usize>,
    /// Print one report, also on a terminal
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

impl TopArgs {
    pub fn query(&self, now: Timestamp) -> TopQuery {
        TopQuery {
            prefix: self.prefix.clone(),
            token: self.token_name.clone(),
            address: self.address.clone(),
            agent: self.agent.clone(),
            limit: Some(self.limit.unwrap_or(TOP_ROWS)),
            at: self.at.map(|moment| match moment {
                Moment::Ago(age) => now.checked_sub(age).unwrap_or_default(),
                Moment::At(time) => time,
                Moment::Clock(since_midnight) => of_clock(since_midnight, now),
            }),
        }
    }

    pub fn opens_dashboard(&self) -> bool {
        let of_client = [&self.token_name, &self.address, &self.agent];
        let wants_report = self.once
            || self.output.output == Output::Json
            || self.limit.is_some()
            || self.at.is_some()
            || of_client.iter().any(|field| field.is_some());
        !wants_report && std::io::stdout().is_terminal() && std::io::stdin().is_terminal()
    }
}

/// List the prefixes by size, the largest first.
///
/// Sizes are those of one copy of keys and values. `~` marks an estimate from a sample.
#[derive(Debug, Clone, Args)]
pub struct DuArgs {
    /// The folders directly below this prefix
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: String,
    /// List the largest keys of the sample instead
    #[arg(long)]
    pub keys: bool,
    /// Rows of the list
    #[arg(long, value_name = "NUMBER", value_parser = rows(), default_value_t = ROWS_DEFAULT)]
    pub limit: usize,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Copy)]
enum Moment {
    Ago(Duration),
    At(Timestamp),
    /// `03:00:00`, as the dashboard shows it.
    Clock(Duration),
}

fn moment(text: &str) -> Result<Moment, String> {
    if text.contains(':')
        && let Ok(clock) = time::duration(text.trim_end_matches('Z'))
    {
        return Ok(Moment::Clock(clock));
    }
    let ago = time::duration(text).ok().map(Moment::Ago);
    let at = ago.or_else(|| time::timestamp(text).ok().map(Moment::At));
    at.ok_or_else(|| {
        "expected an age such as 10m, or a time such as 2027-01-31T03:00:00Z".to_owned()
    })
}

/// The dashboard names a period by its end. A time of day that is not of the last hour is an age.
fn of_clock(clock: Duration, now: Timestamp) -> Timestamp {
    let passed = (now.as_second() - clock.as_secs().cast_signed())
        .rem_euclid(24 * 3600)
        .cast_unsigned();
    let age = if passed < PAST_SECONDS {
        Duration::from_secs(passed + 1)
    } else {
        clock
    };
    now.checked_sub(age).unwrap_or_default()
}

fn rows() -> RangedU64ValueParser<usize> {
    (1..=ROWS_MAX as u64).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_the_dashboard_selects_the_period_that_ends_then() {
        let now = "2027-01-31T00:05:00Z".parse().expect("a time");
        for (typed, meant) in [
            ("00:00:20", "31T00:00:19Z"),
            ("23:59:40Z", "30T23:59:39Z"),
            ("00:10:00", "30T23:55:00Z"),
        ] {
            let Ok(Moment::Clock(clock)) = moment(typed) else {
                panic!("{typed}");
            };
            assert_eq!(of_clock(clock, now).to_string(), format!("2027-01-{meant}"));
        }
    }
}
