//! Which records and plans of change sets stay. Pure. Whatever stays here still expires with its record.

use std::collections::HashMap;

use super::{
    record::{OPEN_FOR, Record},
    register::{Register, Standing},
};

/// Of each prefix and [`Role`]: the records whose plans stay, and the other records.
const PLANS_MAX: usize = 1000;
const BARE_RECORDS_MAX: usize = 200;
/// The records of each token, which could otherwise use countless prefixes.
const RECORDS_PER_TOKEN_MAX: usize = 5000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    Nothing,
    Record,
    RecordAndPlan,
}

/// Each has its own limits, so that neither empty runs nor a rollback displace the deploys that the next rollback needs.
#[derive(PartialEq, Eq, Hash)]
enum Role {
    NoChange,
    Deploy,
    UndoneOrUndo,
}

fn role(record: &Record) -> Role {
    if record.end.as_ref().is_none_or(|end| end.manifest.keys == 0) {
        Role::NoChange
    } else if record.reverts.is_some() || record.reverted_by.is_some() {
        Role::UndoneOrUndo
    } else {
        Role::Deploy
    }
}

#[derive(Default)]
struct Kept {
    plans: usize,
    bytes: u64,
    bare_records: usize,
}

/// One verdict for each of the records, which have the latest first. The register was read before them.
pub fn verdicts(
    records: &[Record],
    register: &Register,
    bytes_per_prefix: u64,
    now_ms: u64,
) -> Vec<Keep> {
    let mut prefixes: HashMap<(&str, Role), Kept> = HashMap::new();
    let mut tokens: HashMap<&str, usize> = HashMap::new();
    let mut verdicts = Vec::with_capacity(records.len());
    for record in records {
        let (kept, standing) = (
            prefixes.entry((record.prefix(), role(record))).or_default(),
            register.standing(&record.claim),
        );
        let needs_plan = match &record.end {
            // twice the time allows for clocks that differ
            None => standing == Standing::Open && record.age(now_ms) < 2 * OPEN_FOR,
            Some(end) if record.keeps_plan && end.manifest.keys > 0 => {
                (kept.plans, kept.bytes) = (kept.plans + 1, kept.bytes + end.manifest.bytes);
                kept.plans == 1 || (kept.plans <= PLANS_MAX && kept.bytes <= bytes_per_prefix)
            }
            Some(_) => false,
        };
        kept.bare_records += usize::from(!needs_plan);
        let of_token = tokens.entry(record.token()).or_default();
        verdicts.push(match needs_plan {
            _ if standing == Standing::Applying => Keep::RecordAndPlan,
            _ if *of_token >= RECORDS_PER_TOKEN_MAX => Keep::Nothing,
            true => Keep::RecordAndPlan,
            false if kept.bare_records <= BARE_RECORDS_MAX => Keep::Record,
            false => Keep::Nothing,
        });
        *of_token += usize::from(verdicts.last() != Some(&Keep::Nothing));
    }
    verdicts
}

#[cfg(test)]
mod tests;
