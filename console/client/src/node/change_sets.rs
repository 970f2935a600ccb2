//! The routes of change sets. Each request can be repeated at any node.

use std::time::Duration;

use ringmaster_shared::api::{
    change_sets::{
        AbortRequest, BeginRequest, ChangeSet, ChangeSetsQuery, ChangeSetsResponse, CommitRequest,
        PATH, PartResponse, UploadRequest, UploadResponse,
    },
    feature::Feature,
};

use super::{Node, PATIENT_TIMEOUT, encode, get, path};
use crate::Result;

/// A node reads each part before it commits the plan.
const TIME_PER_PART: Duration = Duration::from_millis(20);

impl Node<'_> {
    pub async fn change_sets(self, query: &ChangeSetsQuery) -> Result<ChangeSetsResponse> {
        let parameters = [
            ("prefix", Some(query.prefix.clone())),
            ("name", query.name.clone()),
            ("after", query.after.clone()),
            ("limit", query.limit.map(|limit| limit.to_string())),
        ];
        let patient = self.with_timeout(PATIENT_TIMEOUT.max(self.timeout));
        patient.call(get(path(PATH, &parameters))).await
    }

    pub async fn begin_change_set(self, request: &BeginRequest) -> Result<ChangeSet> {
        let response = self.post(PATH, request).await;
        if request.returns_to.is_some() {
            self.using(Feature::RETURN_TO_CHANGE_SET, response).await
        } else if request.no_undo {
            self.using(Feature::CHANGE_SET_WITHOUT_UNDO, response).await
        } else {
            response
        }
    }

    pub async fn upload_plan(
        self,
        id: &str,
        part: u32,
        request: &UploadRequest,
    ) -> Result<UploadResponse> {
        self.post(&part_path(id, part), request).await
    }

    pub async fn read_plan(self, id: &str, part: u32) -> Result<PartResponse> {
        self.call(get(part_path(id, part))).await
    }

    pub async fn commit_change_set(self, id: &str, parts: u32) -> Result<ChangeSet> {
        let patient = self.with_timeout(self.timeout + TIME_PER_PART * parts);
        let route = format!("{PATH}/{}/commit", encode(id));
        patient.post(&route, &CommitRequest { parts }).await
    }

    pub async fn abort_change_set(self, id: &str, force: bool) -> Result<ChangeSet> {
        let route = format!("{PATH}/{}/abort", encode(id));
        self.post(&route, &AbortRequest { force }).await
    }
}

fn part_path(id: &str, part: u32) -> String {
    format!("{PATH}/{}/parts/{part}", encode(id))
}
