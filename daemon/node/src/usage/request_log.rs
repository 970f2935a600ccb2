//! The latest slow requests, and the latest refused ones. Neither kind displaces the other. Pure.

use std::collections::VecDeque;

use ringmaster_shared::api::top::LoggedRequest;

use super::request_sample::cut;

/// Of each kind.
const ENTRIES_MAX: usize = 200;

#[derive(Debug, Default)]
pub struct RequestLog {
    slow: VecDeque<LoggedRequest>,
    refused: VecDeque<LoggedRequest>,
}

impl RequestLog {
    /// Similar requests of one second share an entry, that of the slowest. So one client's flood does not displace all.
    pub fn add(&mut self, mut request: LoggedRequest) {
        request.key = request.key.map(|key| cut(&key).to_owned());
        let entries = match request.error {
            Some(_) => &mut self.refused,
            None => &mut self.slow,
        };
        let recent = entries.iter_mut().rev();
        let mut recent = recent.take_while(|old| old.at.as_second() == request.at.as_second());
        let similar = recent.find(|old| {
            (old.operation, old.error, &old.lacks)
                == (request.operation, request.error, &request.lacks)
                && old.client == request.client
        });
        if let Some(old) = similar {
            let repeats = old.repeats + 1;
            if request.took_ms > old.took_ms {
                *old = request;
            }
            old.repeats = repeats;
            return;
        }
        if entries.len() == ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back(request);
    }

    pub fn entries(&self) -> impl Iterator<Item = &LoggedRequest> {
        self.slow.iter().chain(&self.refused)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use ringmaster_shared::{
        api::top::{ClientId, Operation},
        error::ErrorCode,
        id::NodeId,
    };

    use super::*;

    fn request(second: i64, took_ms: u64, error: Option<ErrorCode>) -> LoggedRequest {
        LoggedRequest {
            at: Timestamp::from_second(second).expect("valid"),
            node: NodeId::new("n").expect("valid"),
            request_id: String::new(),
            operation: Operation::Get,
            key: Some("é".repeat(5000)),
            client: ClientId::default(),
            took_ms,
            status: 200,
            error,
            lacks: None,
            limited: false,
            keys: 1,
            bytes: 0,
            waited_for: Vec::new(),
            queued_ms: 0,
            repeats: 0,
        }
    }

    #[test]
    fn a_flood_of_refusals_is_bounded_and_displaces_no_slow_request() {
        let mut log = RequestLog::default();
        for took_ms in [150, 900, 200] {
            log.add(request(0, took_ms, None));
        }
        for n in 0..10_000 {
            log.add(request(n / 10, 0, Some(ErrorCode::TooBusy)));
        }
        let entries: Vec<_> = log.entries().collect();
        assert_eq!(entries.len(), 1 + ENTRIES_MAX);
        assert_eq!((entries[0].took_ms, entries[0].repeats), (900, 2));
        assert!(entries[1..].iter().all(|entry| entry.repeats == 9));
        assert_eq!(entries[0].key.as_ref().map(String::len), Some(1024));
    }
}
