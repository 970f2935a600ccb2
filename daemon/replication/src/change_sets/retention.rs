//! Which records and plans of change sets stay. Pure. Whatever stays here still expires with its record.
//!
//! While a change set has its plan, all later ones that have changed keys of an overlapping prefix have their records.
//! So a revert knows everything that has followed its target.

use std::collections::{HashMap, HashSet};

use super::{
    record::{OPEN_FOR, Record},
    register::{Register, Standing, overlap},
};

/// Of each prefix and [`Role`]: the records whose plans stay, and the other records.
const PLANS_MAX: usize = 1000;
const BARE_RECORDS_MAX: usize = 200;
/// Of each token, which could otherwise use countless prefixes: the records that have changed keys, and the others.
const RECORDS_PER_TOKEN_MAX: usize = 5000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    Nothing,
    Record,
    RecordAndPlan,
}

/// Each has its own limits, so that neither empty runs nor a rollback displace the deploys that the next rollback needs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Role {
    NoChange,
    Deploy,
    UndoneOrUndo,
}

fn role(record: &Record) -> Role {
    if record.end.as_ref().is_none_or(|end| end.manifest.keys == 0) {
        Role::NoChange
    } else if record.is_revert || record.reverted_by.is_some() {
        Role::UndoneOrUndo
    } else {
        Role::Deploy
    }
}

#[derive(Default)]
struct Kept {
    plans: usize,
    bare_records: usize,
}

/// One verdict for each of the records, which have the latest first. The register was read before them.
///
/// The latest plan of each prefix and role stays, and all others share the `budget`.
pub fn verdicts(
    records: &[Record],
    register: &Register,
    mut budget: u64,
    now_ms: u64,
) -> Vec<Keep> {
    let mut prefixes: HashMap<(&str, Role), Kept> = HashMap::new();
    let mut tokens: HashMap<(&str, bool), usize> = HashMap::new();
    // the prefixes of the dropped records that have changed keys
    let mut gaps: HashSet<&str> = HashSet::new();
    let mut verdicts = Vec::with_capacity(records.len());
    for record in records {
        let (role, standing) = (role(record), register.standing(&record.claim));
        let kept = prefixes.entry((record.prefix(), role)).or_default();
        let of_token = tokens.entry((record.token(), role == Role::NoChange));
        let of_token = of_token.or_default();
        let has_room = *of_token < RECORDS_PER_TOKEN_MAX;
        let needs_plan = match &record.end {
            // twice the time allows for clocks that differ
            None => standing == Standing::Open && record.age(now_ms) < 2 * OPEN_FOR,
            Some(end) if record.keeps_plan && end.manifest.keys > 0 && has_room => {
                let bytes = if kept.plans == 0 {
                    0
                } else {
                    end.manifest.bytes
                };
                let stays = kept.plans < PLANS_MAX
                    && bytes <= budget
                    && !gaps.iter().any(|gap| overlap(gap, record.prefix()));
                if stays {
                    (kept.plans, budget) = (kept.plans + 1, budget - bytes);
                }
                stays
            }
            Some(_) => false,
        };
        kept.bare_records += usize::from(!needs_plan);
        let verdict = match needs_plan {
            _ if standing == Standing::Applying => Keep::RecordAndPlan,
            _ if !has_room => Keep::Nothing,
            true => Keep::RecordAndPlan,
            false if kept.bare_records <= BARE_RECORDS_MAX => Keep::Record,
            false => Keep::Nothing,
        };
        if verdict != Keep::Nothing {
            *of_token += 1;
        } else if role != Role::NoChange {
            gaps.insert(record.prefix());
        }
        verdicts.push(verdict);
    }
    verdicts
}

#[cfg(test)]
mod tests;
