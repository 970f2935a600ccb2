//! The routes that read and write keys. Where the caller chooses the type of a response, it may be a part of the
//! documented one, or its text.

use std::time::Duration;

use hyper::{
    Method,
    header::{ACCEPT, CONTENT_TYPE},
};
use ringmaster_shared::{
    api::{
        HEADER_SIBLINGS,
        data::{
            BatchDeleteRequest, BatchGetRequest, BatchPutRequest, BatchResponse, BatchResult,
            DeleteRequest, ListResponse, PutRequest, RecordsResponse, ReplicasResponse,
        },
        expiry::{BatchRenewRequest, HEADER_TTL, RenewRequest, RenewResponse},
    },
    json_text::JsonText,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::{Node, PATIENT_TIMEOUT, encode, get, json, path};
use crate::{
    Consistency, Error, ErrorCode, Expiry, Result,
    expiry::time_left,
    http::Request,
    value::{Absent, Content, Version, Versions},
};

/// The most rows in one page of a history.
pub const PAGE_MAX: u64 = 1000;
/// Keys in a page of a long listing. Each page costs a seek in every partition, and a larger one gains no more.
pub const BULK_PAGE: u64 = 5000;
const RAW: &str = "application/octet-stream";

/// The parameters of one page of a listing.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListQuery<'a> {
    /// Only keys that begin with this.
    pub prefix: &'a str,
    /// Keys that contain one of these after the prefix are grouped into folders.
    pub delimiters: &'a [String],
    /// Count the keys of each folder.
    pub counts: bool,
    /// Report the size of each key's value.
    pub sizes: bool,
    /// Skip the partitions without a quorum.
    /// With [`Consistency::One`], the replicas that remain list them.
    pub partial: bool,
    /// Keys and folders together: 1 to [`BULK_PAGE`].
    pub limit: u64,
    /// From the previous page.
    pub cursor: Option<&'a str>,
}

/// The part of a `ListResponse` that a listing with values needs.
#[derive(Deserialize)]
pub(crate) struct ValuesPage {
    keys: Vec<String>,
    /// Parsed later, when the next page is under way.
    values: Box<RawValue>,
    pub cursor: Option<String>,
    #[serde(skip)]
    address: String,
}

impl ValuesPage {
    pub fn into_entries(self) -> Result<Vec<(String, Versions)>> {
        let values: Vec<Versions> = serde_json::from_str(self.values.get()).map_err(|why| {
            Error::invalid_response(&self.address, 200, format!("unexpected answer: {why}"))
        })?;
        Ok(self.keys.into_iter().zip(values).collect())
    }
}

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The key is unchanged since the read that returned this context.
    Match(String),
    /// The key has no value.
    Absent,
}

impl Condition {
    fn header(self) -> (&'static str, String) {
        match self {
            Self::Match(context) => ("if-match", format!("\"{context}\"")),
            Self::Absent => ("if-none-match", "*".to_owned()),
        }
    }
}

/// A put or a delete.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Mutation {
    /// `None` deletes the key.
    pub value: Option<Content>,
    /// The versions that it supersedes; without a context, all.
    pub context: Option<String>,
    pub condition: Option<Condition>,
    pub expiry: Expiry,
    /// Instead of `expiry`: the deadline of the replaced value.
    pub keep_ttl: bool,
}

impl Mutation {
    pub fn put(value: impl Into<Content>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    pub fn delete() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn with_context(self, context: Option<String>) -> Self {
        Self { context, ..self }
    }

    #[must_use]
    pub fn with_condition(self, condition: Option<Condition>) -> Self {
        Self { condition, ..self }
    }

    /// Takes a `Duration` as time to live or a `SystemTime` as deadline, also in an `Option`.
    #[must_use]
    pub fn with_expiry(self, expiry: impl Into<Expiry>) -> Self {
        Self {
            expiry: expiry.into(),
            keep_ttl: false,
            ..self
        }
    }

    #[must_use]
    pub fn keeping_ttl(self) -> Self {
        Self {
            expiry: Expiry::Never,
            keep_ttl: true,
            ..self
        }
    }
}

impl Node<'_> {
    /// The response is a `ReadResponse`.
    pub async fn get<T: DeserializeOwned>(self, key: &str) -> Result<T> {
        self.call(get(key_path(key) + self.query())).await
    }

    /// All versions of a key and their context, whether or not it has a value.
    pub(crate) async fn versions(self, key: &str) -> Result<(Vec<Version>, String)> {
        let absent: Absent = match self.get::<Versions>(key).await {
            Err(error) if error.is(ErrorCode::KeyNotFound) => error.exact_details()?,
            found => return found.map(Versions::into_parts),
        };
        Ok((absent.siblings, absent.context))
    }

    /// The winning value as it is stored, the number of siblings, and the time that the value has left.
    pub async fn content(self, key: &str) -> Result<(Content, usize, Option<Duration>)> {
        let mut request = get(key_path(key) + self.query());
        request.headers.push((ACCEPT.as_str(), RAW.to_owned()));
        let response = self.send(&request).await?;
        let header = |name: &str| response.headers.get(name).and_then(|v| v.to_str().ok());
        if header(CONTENT_TYPE.as_str()) == Some(RAW) {
            let siblings = header(HEADER_SIBLINGS).and_then(|n| n.parse().ok());
            let ttl = header(HEADER_TTL).and_then(|ttl| ttl.parse().ok());
            let content = Content::Raw(response.body.into());
            return Ok((content, siblings.unwrap_or(1), ttl.map(time_left)));
        }
        let read: Versions = self.parse(&response)?;
        let siblings = read.siblings.map_or(1, |siblings| siblings.len());
        Ok((
            Content::of(read.value, read.raw.unwrap_or_default()),
            siblings,
            read.ttl.map(time_left),
        ))
    }

    /// The response is a `WriteResponse`.
    pub async fn write<T: DeserializeOwned>(self, key: &str, mutation: &Mutation) -> Result<T> {
        let Mutation {
            value,
            context,
            condition,
            expiry,
            keep_ttl,
        } = mutation.clone();
        let (ttl, expires_at) = expiry.fields()?;
        if value.is_none() && (keep_ttl || expiry != Expiry::Never) {
            return Err(Error::invalid("a delete cannot expire"));
        }
        // a proxy would repeat a PUT or DELETE, and the 412 of that would hide the success of the first
        let (method, action) = match (&condition, &value) {
            (None, None) => (Method::DELETE, ""),
            (None, Some(_)) => (Method::PUT, ""),
            (Some(_), None) => (Method::POST, "/delete"),
            (Some(_), Some(_)) => (Method::POST, "/put"),
        };
        let mut path = key_path(key) + action + self.query();
        let mut request = match value {
            None => json(method, &path, &DeleteRequest { context })?,
            Some(content @ (Content::Json(_) | Content::Collection(..))) => {
                let (value, raw) = content.to_fields();
                let put = PutRequest {
                    value,
                    raw,
                    context,
                    ttl,
                    expires_at,
                    keep_ttl,
                };
                json(method, &path, &put)?
            }
            Some(Content::Raw(bytes)) => {
                let deadline = expires_at.map(|at| format!("expires_at={at}"));
                let kept = keep_ttl.then(|| "keep_ttl=true".to_owned());
                let ttl = ttl.map(|ttl| format!("ttl={ttl}"));
                if let Some(parameter) = ttl.or(deadline).or(kept) {
                    path.push(if self.query().is_empty() { '?' } else { '&' });
                    path += &parameter;
                }
                let mut headers = vec![(CONTENT_TYPE.as_str(), RAW.to_owned())];
                headers.extend(context.map(|context| ("x-ring-context", context)));
                Request {
                    method,
                    path,
                    headers,
                    body: bytes.into(),
                }
            }
        };
        request.headers.extend(condition.map(Condition::header));
        self.call(request).await
    }

    /// With a `context`, it renews only that version. Always with the default consistency.
    pub async fn renew(
        self,
        key: &str,
        ttl: Duration,
        context: Option<&str>,
    ) -> Result<RenewResponse> {
        let ttl = ttl.as_secs_f64();
        let path = key_path(key) + "/renew";
        let mut request = json(Method::POST, &path, &RenewRequest { ttl })?;
        let condition = context.map(|context| Condition::Match(context.to_owned()));
        request.headers.extend(condition.map(Condition::header));
        self.call(request).await
    }

    /// For each key, the response that [`Self::get`] would have had.
    pub async fn get_batch(self, request: &BatchGetRequest) -> Result<Vec<Result<JsonText>>> {
        let path = format!("/api/v1/batch/get{}", self.query());
        self.results(self.post(&path, request).await?, request.keys.len())
    }

    /// For each entry, the response that [`Self::write`] would have had.
    pub async fn put_batch(self, request: &BatchPutRequest) -> Result<Vec<Result<JsonText>>> {
        let path = format!("/api/v1/batch/put{}", self.query());
        let response = self.post(&path, request).await?;
        self.results(response, request.entries.len())
    }

    /// As [`Self::put_batch`], for the keys that have no value. Always with the default consistency.
    pub async fn put_batch_if_absent(
        self,
        request: &BatchPutRequest,
    ) -> Result<Vec<Result<JsonText>>> {
        let response = self
            .post("/api/v1/batch/put?if_absent=true", request)
            .await?;
        self.results(response, request.entries.len())
    }

    /// As [`Self::put_batch`], for deletes.
    pub async fn delete_batch(self, request: &BatchDeleteRequest) -> Result<Vec<Result<JsonText>>> {
        let path = format!("/api/v1/batch/delete{}", self.query());
        let response = self.post(&path, request).await?;
        self.results(response, request.entries.len())
    }

    /// As [`Self::put_batch`], for renewals.
    pub async fn renew_batch(self, request: &BatchRenewRequest) -> Result<Vec<Result<JsonText>>> {
        let response = self.post("/api/v1/batch/renew", request).await?;
        self.results(response, request.entries.len())
    }

    fn results(self, response: BatchResponse, keys: usize) -> Result<Vec<Result<JsonText>>> {
        let count = response.results.len();
        if count != keys {
            return Err(Error::invalid_response(
                self.address,
                200,
                format!("{count} results for {keys} keys"),
            ));
        }
        let result = |BatchResult { status, answer, .. }| match status {
            200..=299 => Ok(answer),
            _ => Err(Error::of_response(
                self.address,
                status,
                answer.as_str().as_bytes(),
            )),
        };
        Ok(response.results.into_iter().map(result).collect())
    }

    /// A page of the keys with a prefix.
    pub async fn keys(
        self,
        prefix: &str,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<ListResponse> {
        let query = ListQuery {
            prefix,
            limit,
            cursor,
            ..ListQuery::default()
        };
        self.list(query).await
    }

    /// A page of the keys and folders with a prefix.
    pub async fn list(self, query: ListQuery<'_>) -> Result<ListResponse> {
        let limit = query.limit.to_string();
        let is_stale = query.partial && self.consistency == Consistency::One;
        let mut parameters = vec![
            ("prefix", Some(query.prefix)),
            ("limit", Some(limit.as_str())),
        ];
        for delimiter in query.delimiters {
            parameters.push(("delimiter", Some(delimiter.as_str())));
        }
        parameters.extend([
            ("counts", query.counts.then_some("true")),
            ("sizes", query.sizes.then_some("true")),
            ("partial", query.partial.then_some("true")),
            ("stale", is_stale.then_some("true")),
            ("cursor", query.cursor),
        ]);
        let patient = self.with_timeout(PATIENT_TIMEOUT.max(self.timeout));
        patient.call(get(path("/api/v1/data", &parameters))).await
    }

    /// A page of the keys with a prefix, and their values.
    pub(crate) async fn values(
        self,
        prefix: &str,
        cursor: Option<&str>,
        is_whole: bool,
    ) -> Result<ValuesPage> {
        let limit = BULK_PAGE.to_string();
        let parameters = [
            ("prefix", Some(prefix)),
            ("values", Some("true")),
            ("whole", (!is_whole).then_some("false")),
            ("limit", Some(limit.as_str())),
            ("cursor", cursor),
        ];
        let patient = self.with_timeout(PATIENT_TIMEOUT.max(self.timeout));
        let page: ValuesPage = patient.call(get(path("/api/v1/data", &parameters))).await?;
        let address = self.address.to_owned();
        Ok(ValuesPage { address, ..page })
    }

    /// A page of the records of a partition, including the values that expire.
    pub async fn records(self, partition: u16, after: Option<&str>) -> Result<RecordsResponse> {
        let after = after.map_or_else(String::new, |after| format!("&after={}", encode(after)));
        let path = format!("/api/v1/records?partition={partition}{after}&expiring=true");
        self.call(get(path)).await
    }

    /// The state of each replica of a key.
    pub async fn replicas(self, key: &str) -> Result<ReplicasResponse> {
        self.call(get(key_path(key) + "/replicas")).await
    }

    fn query(self) -> &'static str {
        match self.consistency {
            Consistency::One => "?consistency=one",
            Consistency::Quorum => "",
            Consistency::All => "?consistency=all",
        }
    }
}

pub(super) fn key_path(key: &str) -> String {
    let encoded = match key {
        // unencoded they would be path navigation
        "." | ".." => key.replace('.', "%2E"),
        _ => encode(key),
    };
    format!("/api/v1/data/{encoded}")
}
