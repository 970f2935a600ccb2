//! One replica as the source of one cache: what is left to scan and to read before the replica counts.

use ringmaster_shared::id::NodeId;

use super::{Place, ScanReason, Time, index::Multiset};

/// What a replica holds of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    Nothing,
    /// A record with this fingerprint.
    Version(u64),
    /// Only a read can tell, for example because two reports differed: a scan and a poll may overtake each other.
    Unknown,
}

/// A difference between a replica and the cache, which a read has to resolve.
#[derive(Debug, Clone)]
pub struct Report {
    pub replica: NodeId,
    pub seen: Seen,
    /// Until then the replica counts up to this time at most.
    pub since: Time,
}

struct Scan {
    since: Time,
    after: Option<Place>,
    is_asked: bool,
}

#[derive(Default)]
pub struct Source {
    /// The link has a cursor from which the replica reports every change of the cache. Only then may a scan begin.
    pub has_cursor: bool,
    /// The `since` of each unresolved report.
    reports: Multiset<Time>,
    report_count: usize,
    scan: Option<Scan>,
    /// A scan that has not begun. It makes the reports of polls needless until then.
    next_scan: Option<(Time, ScanReason)>,
}

/// The next page to ask for.
pub struct NextPage {
    pub after: Option<Place>,
    /// Set for the first page.
    pub begins: Option<ScanReason>,
}

impl Source {
    /// The cache has all that the replica stored before this time. `heard` is that of its link.
    pub fn counts_up_to(&self, heard: Time) -> Time {
        let unfinished = [
            (!self.has_cursor).then_some(Time::ZERO),
            self.reports.iter().next().copied(),
            self.scan.as_ref().map(|scan| scan.since),
            self.next_scan.map(|(since, _)| since),
        ];
        unfinished.into_iter().flatten().fold(heard, Time::min)
    }

    pub fn report_count(&self) -> usize {
        self.report_count
    }

    pub fn takes_reports(&self) -> bool {
        self.has_cursor && self.next_scan.is_none()
    }

    pub fn add_report(&mut self, since: Time) {
        self.reports.add(since);
        self.report_count += 1;
    }

    pub fn remove_report(&mut self, since: Time) {
        self.reports.remove(&since);
        self.report_count -= 1;
    }

    pub fn forget_reports(&mut self) {
        (self.reports, self.report_count) = (Multiset::default(), 0);
    }

    /// A running scan ends first, so that repeated gaps cannot starve the last keys.
    pub fn rescan(&mut self, since: Time, reason: ScanReason) {
        self.next_scan.get_or_insert((since, reason));
    }

    /// A scan stays at most two pages ahead of its reads.
    pub fn wants_page(&self, page_keys: usize) -> bool {
        match (&self.scan, self.next_scan) {
            (Some(scan), _) => !scan.is_asked && self.reports.count(&scan.since) < page_keys,
            (None, Some(_)) => self.report_count < page_keys,
            (None, None) => false,
        }
    }

    pub fn ask_page(&mut self) -> Option<NextPage> {
        let mut begins = None;
        if self.scan.is_none() {
            let (since, reason) = self.next_scan.take()?;
            begins = Some(reason);
            self.scan = Some(Scan {
                since,
                after: None,
                is_asked: false,
            });
        }
        let scan = self.scan.as_mut()?;
        scan.is_asked = true;
        let after = scan.after.clone();
        Some(NextPage { after, begins })
    }

    pub fn page_failed(&mut self) {
        if let Some(scan) = &mut self.scan {
            scan.is_asked = false;
        }
    }

    /// Moves on to the page after `last`, or ends the scan. Returns its `since`, and where this page began.
    pub fn page_arrived(&mut self, last: Option<Place>) -> Option<(Time, Option<Place>)> {
        let Scan { since, after, .. } = self.scan.take()?;
        self.scan = last.map(|last| Scan {
            since,
            after: Some(last),
            is_asked: false,
        });
        Some((since, after))
    }
}
