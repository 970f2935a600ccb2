//! The routes of key history.

use std::time::Duration;

use ringmaster_shared::api::{
    feature::Feature,
    versions::{Keys, PurgeResponse, VersionsQuery, VersionsResponse, WAIT_MAX},
};

use super::{Node, get, path};
use crate::Result;

/// Each member may have to read or rewrite its whole journal.
const TIMEOUT: Duration = WAIT_MAX.saturating_add(Duration::from_secs(10));

impl Node<'_> {
    pub async fn key_history(self, query: &VersionsQuery) -> Result<VersionsResponse> {
        let text = |flag: bool| flag.then(|| "true".to_owned());
        let parameters = [
            ("key", query.key.clone()),
            ("prefix", query.prefix.clone()),
            ("since", query.since.map(|time| time.to_string())),
            ("until", query.until.map(|time| time.to_string())),
            ("after", query.after.clone()),
            ("latest", text(query.latest)),
            ("stored", text(query.stored)),
            ("limit", query.limit.map(|keys| keys.to_string())),
            ("versions", query.versions.map(|count| count.to_string())),
            ("values", text(query.values)),
        ];
        let patient = self.with_timeout(TIMEOUT.max(self.timeout));
        let response = patient
            .call(get(path("/api/v1/versions", &parameters)))
            .await;
        if query.stored {
            return self.using(Feature::LAST_WRITES, response).await;
        }
        response
    }

    pub async fn purge_history(self, keys: &Keys) -> Result<PurgeResponse> {
        let patient = self.with_timeout(TIMEOUT.max(self.timeout));
        patient.post("/api/v1/versions/purge", keys).await
    }

    /// A purge that keeps the current values.
    pub async fn purge_replaced(self, keys: &Keys) -> Result<PurgeResponse> {
        let patient = self.with_timeout(TIMEOUT.max(self.timeout));
        patient
            .post("/api/v1/versions/purge?keep_current=true", keys)
            .await
    }
}
