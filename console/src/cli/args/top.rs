//! `top` and `du`.

use std::io::IsTerminal;

use clap::{Args, builder::RangedU64ValueParser};
use jiff::Timestamp;
use ringmaster_shared::{
    api::top::{ROWS_DEFAULT, ROWS_MAX, TopQuery},
    time::Moment,
};

use super::{prefix::PrefixArgs, values::OutputArgs};
use crate::output::Output;

/// Rows of each list of a report, so that all fit a screen or two.
const TOP_ROWS: usize = 10;

/// Show the prefixes, keys and clients that cause the load, with locks and slow requests.
///
/// On a terminal, and without the options below, it opens the dashboard on Top. Otherwise it prints one report.
#[derive(Debug, Clone, Args)]
pub struct TopArgs {
    #[command(flatten)]
    pub prefix: PrefixArgs,
    /// Only clients whose token has this name
    #[arg(long, value_name = "NAME")]
    token_name: Option<String>,
    /// Only clients with this address
    #[arg(long, value_name = "IP")]
    address: Option<String>,
    /// Only clients with this User-Agent, without its version
    #[arg(long, value_name = "NAME")]
    agent: Option<String>,
    /// The load at this time of the last hour: an age such as 10m, a local time such as 14:07, or a printed time
    #[arg(long, value_name = "TIME")]
    pub at: Option<Moment>,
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
    pub fn query(&self, at: Option<Timestamp>) -> TopQuery {
        TopQuery {
            prefix: self.prefix.to_string(),
            token: self.token_name.clone(),
            address: self.address.clone(),
            agent: self.agent.clone(),
            limit: Some(self.limit.unwrap_or(TOP_ROWS)),
            at,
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
/// It lists the folders directly below PREFIX. Sizes are those of one copy of keys and values. `~` marks an estimate from a sample.
#[derive(Debug, Clone, Args)]
pub struct DuArgs {
    #[command(flatten)]
    pub prefix: PrefixArgs,
    /// List the largest keys of the sample instead
    #[arg(long)]
    pub keys: bool,
    /// Rows of the list
    #[arg(long, value_name = "NUMBER", value_parser = rows(), default_value_t = ROWS_DEFAULT)]
    pub limit: usize,
    #[command(flatten)]
    pub output: OutputArgs,
}

fn rows() -> RangedU64ValueParser<usize> {
    (1..=ROWS_MAX as u64).into()
}
