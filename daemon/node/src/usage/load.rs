//! Sums a sample of requests by prefix, key and client. Pure.

use std::{
    hash::{BuildHasher, Hash, RandomState},
    net::IpAddr,
    sync::Arc,
};

use ringmaster_shared::api::top::{
    ClientId, ClientLoad, KeyLoad, Load, PrefixLoad, TopQuery, TopResponse, WINDOW_SECONDS,
};
use serde::{Deserialize, Serialize};

use super::{
    Client, Disclosure, Scope,
    request_sample::{Sampled, Second},
};

/// The clients that a report is about. A field without a value matches all.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClientFilter {
    token: Option<String>,
    address: Option<IpAddr>,
    agent: Option<String>,
}

impl ClientFilter {
    pub fn of(query: &TopQuery) -> Result<Self, std::net::AddrParseError> {
        Ok(Self {
            token: query.token.clone(),
            address: query.address.as_deref().map(str::parse).transpose()?,
            agent: query.agent.clone(),
        })
    }

    fn matches(&self, client: Client<'_>) -> bool {
        self.token.as_ref().is_none_or(|t| t == client.token)
            && self.address.is_none_or(|a| a == client.address)
            && self.agent.as_ref().is_none_or(|a| a == client.agent)
    }

    pub(super) fn matches_id(&self, client: &ClientId) -> bool {
        client.address.parse().is_ok_and(|address| {
            self.matches(Client {
                token: &client.token,
                address,
                agent: &client.agent,
            })
        })
    }
}

/// An access by its second and its index there.
type Place = (u16, u16);

/// The rates of the window that ends at `now_s`, with the heaviest `rows` of each list.
pub fn rates(
    seconds: &[Arc<Second>],
    now_s: u64,
    (scope, clients): (&Scope, &ClientFilter),
    rows: usize,
) -> TopResponse {
    let mut report = TopResponse::default();
    let mut places = Vec::new();
    for (at, second) in seconds.iter().enumerate() {
        report.estimated |= second.is_thinned();
        for index in 0..second.len() {
            let access = second.get(index);
            let disclosure = scope.disclosure(access.key);
            if disclosure != Disclosure::Excluded && clients.matches(access.client) {
                places.push((at as u16, index as u16));
                report.total += per_second(access.load);
                if disclosure == Disclosure::Anonymous {
                    report.other += per_second(access.load);
                }
            }
        }
    }
    let sample = Matching { seconds, places };
    let named = |access: Sampled<'_>| matches!(scope.disclosure(access.key), Disclosure::Named(_));
    let folder = |a| named(a).then(|| scope.folder(a.key.unwrap_or_default()));
    for (prefix, load, _) in sample.heaviest(rows, folder) {
        let prefix = prefix.to_owned();
        report.prefixes.push(PrefixLoad { prefix, load });
    }
    let key = |a| named(a).then_some((a.key?, a.is_listing));
    for ((key, listing), load, _) in sample.heaviest(rows, key) {
        let key = key.to_owned();
        report.keys.push(KeyLoad { key, listing, load });
    }
    for (client, load, places) in sample.heaviest(rows, |access| Some(access.client)) {
        let mut history = vec![0.0; WINDOW_SECONDS];
        for place in places {
            let age = (now_s - seconds[usize::from(place.0)].unix_s) as usize;
            history[WINDOW_SECONDS - age] += sample.get(place).load.requests;
        }
        report.clients.push(ClientLoad {
            client: client.id(),
            load,
            watches: 0,
            history,
        });
    }
    report
}

fn per_second(load: Load) -> Load {
    load.times(1.0 / WINDOW_SECONDS as f64)
}

/// The accesses that a report is about.
struct Matching<'a> {
    seconds: &'a [Arc<Second>],
    places: Vec<Place>,
}

impl<'a> Matching<'a> {
    fn get(&self, (second, index): Place) -> Sampled<'a> {
        self.seconds[usize::from(second)].get(index.into())
    }

    /// The heaviest groups, with their rates and accesses. It sorts hashes, because a map of all groups would take more
    /// memory than the sample.
    fn heaviest<G: Hash>(
        &self,
        rows: usize,
        group_of: impl Fn(Sampled<'a>) -> Option<G>,
    ) -> Vec<(G, Load, Vec<Place>)> {
        let state = RandomState::new();
        let hashed = |&place: &Place| Some((state.hash_one(group_of(self.get(place))?), place));
        let mut all = Vec::with_capacity(self.places.len());
        all.extend(self.places.iter().filter_map(hashed));
        all.sort_unstable();
        let keep_heaviest = |groups: &mut Vec<(Load, &[(u64, Place)])>| {
            groups.sort_by(|a, b| b.0.weight().total_cmp(&a.0.weight()));
            groups.truncate(rows);
        };
        let mut groups = Vec::new();
        for members in all.chunk_by(|a, b| a.0 == b.0) {
            let mut load = Load::default();
            for (_, place) in members {
                load += self.get(*place).load;
            }
            groups.push((per_second(load), members));
            if groups.len() > 2 * rows {
                keep_heaviest(&mut groups);
            }
        }
        keep_heaviest(&mut groups);
        let row = |(load, members): (Load, &[(u64, Place)])| {
            let places: Vec<Place> = members.iter().map(|(_, place)| *place).collect();
            Some((group_of(self.get(places[0]))?, load, places))
        };
        groups.into_iter().filter_map(row).collect()
    }
}

#[cfg(test)]
mod tests;
