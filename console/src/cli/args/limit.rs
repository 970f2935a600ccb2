//! `limit`.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use ringmaster_shared::{
    api::limits::{LimitOrder, SECONDS_MAX, Selector},
    time,
};

use super::{prefix::Prefix, values::OutputArgs};

#[derive(Debug, Clone, Subcommand)]
pub enum LimitVerb {
    /// Limit the requests that match all given options, or replace their limit
    Add {
        #[command(flatten)]
        selector: SelectorArgs,
        /// Requests a second in the whole cluster; 0 blocks
        #[arg(long, value_name = "NUMBER")]
        rate: u32,
        /// How long the limit lasts, at most a day
        #[arg(long = "for", value_name = "DURATION", default_value = "30m", value_parser = seconds)]
        seconds: u64,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// The limits in force
    List(OutputArgs),
    /// End the limit with exactly these options
    Remove {
        #[command(flatten)]
        selector: SelectorArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = true)]
pub struct SelectorArgs {
    /// Clients whose token has this name
    #[arg(long, value_name = "NAME")]
    token_name: Option<String>,
    /// Clients with this address
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Clients with this User-Agent or Redis client name, as `top` shows it
    #[arg(long, value_name = "NAME")]
    agent: Option<String>,
    /// Keys that begin with this
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::not_empty)]
    prefix: Option<Prefix>,
}

impl LimitVerb {
    /// `None` for a list.
    pub fn order(&self) -> Option<LimitOrder> {
        let (given, rate, seconds) = match self.clone() {
            Self::Add {
                selector,
                rate,
                seconds,
                ..
            } => (selector, rate, seconds),
            Self::Remove { selector, .. } => (selector, 0, 0),
            Self::List(_) => return None,
        };
        let selector = Selector {
            token: given.token_name,
            address: given.address.map(|address| address.to_canonical()),
            agent: given.agent,
            prefix: given.prefix.as_deref().map(str::to_owned),
        };
        Some(LimitOrder {
            selector,
            rate,
            seconds,
        })
    }
}

pub fn seconds(text: &str) -> Result<u64, String> {
    match time::whole_seconds(text).map_err(|why| why.to_string())? {
        seconds @ 1..=SECONDS_MAX => Ok(seconds),
        _ => Err("a limit lasts from a second to a day".to_owned()),
    }
}
