//! What a node accepts in requests, and which parts of that some release lacks.
//!
//! A node refuses routes, parameters and fields that it does not know, and does nothing. Its `OpenAPI` document is
//! generated from the same types, and every release serves one. So the document alone decides whether a node has a
//! [`Feature`]. A version cannot, because two releases share one, and error codes differ between releases.

use std::collections::BTreeSet;

use serde_json::Value;

/// Where every release serves its document.
pub const DOCUMENT_PATH: &str = "/api/v1/openapi.json";

/// A route, parameter, field or value that some release lacks. It includes everything below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// As in [`inputs`].
    pub input: &'static str,
    /// Completes "the node's version cannot ...".
    pub ability: &'static str,
}

macro_rules! features {
    ($($name:ident: $input:literal, $ability:literal;)+) => {
        impl Feature {
            $(pub const $name: Self = Self { input: $input, ability: $ability };)+
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

features! {
    LEASES: "post /api/v1/admin/procedure", "hold the lease of a restart";
    QUIESCE: "post /api/v1/admin/quiesce", "hold requests during a clean restart";
    REFILL: "post /api/v1/admin/refill", "accept a loss of data";
    FOLDERS: "get /api/v1/data ?delimiter", "list folders";
    FOLDER_COUNTS: "get /api/v1/data ?counts", "count the keys of folders";
    KEY_SIZES: "get /api/v1/data ?sizes", "list the sizes of values";
    PARTIAL_LISTING: "get /api/v1/data ?partial", "list keys while some have no quorum";
    STALE_LISTING: "get /api/v1/data ?stale", "list keys that have no quorum";
    HISTORY: "get /api/v1/history", "report its load of the last hour";
    FIGURES: "get /api/v1/figures", "report the figures of all members";
    LOG: "get /api/v1/log", "show its log";
    PATHS: "post /api/v1/admin/paths", "test its connections";
    BACKGROUND: "post /api/v1/admin/background", "pace its background jobs";
    TOP: "get /api/v1/top", "count requests by key and client";
    PAST_TOP: "get /api/v1/top ?at", "report the keys and clients of the last hour";
    LIMITS: "get /api/v1/limits", "limit clients";
    SET_LIMIT: "post /api/v1/limits", "limit clients";
    TOKENS: "get /api/v1/tokens", "list tokens";
    SIZES: "get /api/v1/sizes", "report the sizes of prefixes";
    LOCKS: "get /api/v1/locks", "list locks";
    VERSIONS: "get /api/v1/versions", "keep the history of keys";
    PURGE_VERSIONS: "post /api/v1/versions/purge", "keep the history of keys";
    PURGE_REPLACED: "post /api/v1/versions/purge ?keep_current", "keep the current values in a purge";
    RECORDS: "get /api/v1/records", "read whole partitions";
    BATCH_DELETE: "post /api/v1/batch/delete", "delete several keys in one request";
    BATCH_IF_ABSENT: "post /api/v1/batch/put ?if_absent", "write only the absent keys of a batch";
    RESTART_CHECK: "post /api/v1/admin/restart .check_only", "test a restart beforehand";
    MERGE_CHECK: "post /api/v1/admin/adopt .check_only", "test a merge beforehand";
    MERGE_PEERS: "post /api/v1/admin/adopt .peers", "test its paths to given nodes before a merge";
    WAIT: "get /api/v1/data/{key} ?wait", "wait for a change of a key";
    WATCH: "get /api/v1/watch", "watch keys";
    TTL: "put /api/v1/data/{key} .ttl", "store values that expire";
    TTL_IN_QUERY: "put /api/v1/data/{key} ?ttl", "store values that expire";
    DEADLINE: "put /api/v1/data/{key} .expires_at", "store values that expire";
    DEADLINE_IN_QUERY: "put /api/v1/data/{key} ?expires_at", "store values that expire";
    KEEP_TTL: "put /api/v1/data/{key} .keep_ttl", "keep the deadline of a value";
    KEEP_TTL_IN_QUERY: "put /api/v1/data/{key} ?keep_ttl", "keep the deadline of a value";
    RAW_IN_JSON: "put /api/v1/data/{key} .raw", "take raw bytes as base64";
    BATCH_RAW: "post /api/v1/batch/put .entries .raw", "take raw bytes in a batch";
    BATCH_TTL: "post /api/v1/batch/put .entries .ttl", "store values that expire";
    BATCH_DEADLINE: "post /api/v1/batch/put .entries .expires_at", "store values that expire";
    RENEW: "post /api/v1/data/{key}/renew", "renew values that expire";
    BATCH_RENEW: "post /api/v1/batch/renew", "renew values that expire";
    HASHES: "put /api/v1/data/{key} .raw =hash", "store hashes";
    SORTED_SETS: "put /api/v1/data/{key} .raw =zset", "store sorted sets";
    BATCH_HASHES: "post /api/v1/batch/put .entries .raw =hash", "store hashes";
    BATCH_SORTED_SETS: "post /api/v1/batch/put .entries .raw =zset", "store sorted sets";
    DATABASES: "post /api/v1/admin/redis-databases", "keep Redis databases apart";
    FORCED_CHANGE: "post /api/v1/ring/apply .force", "apply a plan that lacks disk space";
    REPLICAS: "post /api/v1/ring/plan .change .type =replicas", "change the replication factor";
    REPLICA_COUNT: "post /api/v1/ring/plan .change .count", "change the replication factor";
    START_CHECK: "post /api/v1/admin/start .check_only", "test the end of a standby beforehand";
    EXPIRING_RECORDS: "get /api/v1/records ?expiring", "store values that expire";
}

impl Feature {
    /// Whether the node with this document has the feature. `None` if that is not an `OpenAPI` document.
    pub fn is_in(self, document: &Value) -> Option<bool> {
        let inputs = inputs(document);
        (!inputs.is_empty()).then(|| inputs.contains(self.input))
    }

    /// Whether one of the [`inputs`] is this feature or a part of it.
    pub fn includes(self, input: &str) -> bool {
        let rest = input.strip_prefix(self.input);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    }
}

/// Everything that a document allows in requests: `get /path`, `get /path ?parameter`, `post /path .field .field`,
/// and the values of enumerations as `post /path .field =value`. Headers are left out, because nodes ignore
/// unknown ones.
pub fn inputs(document: &Value) -> BTreeSet<String> {
    let mut walk = Walk {
        document,
        open: Vec::new(),
        found: BTreeSet::new(),
    };
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            walk.operation(format!("{method} {path}"), operation);
        }
    }
    walk.found
}

struct Walk<'a> {
    document: &'a Value,
    /// The references that lead to the current schema; a schema may contain itself.
    open: Vec<&'a str>,
    found: BTreeSet<String>,
}

impl<'a> Walk<'a> {
    fn operation(&mut self, route: String, operation: &'a Value) {
        for parameter in elements(&operation["parameters"]) {
            let parameter = self.target(parameter).unwrap_or(parameter);
            if let (true, Some(name)) = (parameter["in"] == "query", parameter["name"].as_str()) {
                self.input(format!("{route} ?{name}"), &parameter["schema"]);
            }
        }
        for (_, body) in entries(&operation["requestBody"]["content"]) {
            self.schema(&route, &body["schema"]);
        }
        self.found.insert(route);
    }

    fn input(&mut self, name: String, schema: &'a Value) {
        self.schema(&name, schema);
        self.found.insert(name);
    }

    fn schema(&mut self, at: &str, schema: &'a Value) {
        if let (Some(reference), Some(target)) = (schema["$ref"].as_str(), self.target(schema))
            && !self.open.contains(&reference)
        {
            self.open.push(reference);
            self.schema(at, target);
            self.open.pop();
        }
        let parts = ["oneOf", "anyOf", "allOf"].map(|kind| elements(&schema[kind]));
        for part in parts.into_iter().flatten().chain(schema.get("items")) {
            self.schema(at, part);
        }
        for (name, field) in entries(&schema["properties"]) {
            self.input(format!("{at} .{name}"), field);
        }
        for value in elements(&schema["enum"]).filter_map(Value::as_str) {
            self.found.insert(format!("{at} ={value}"));
        }
    }

    fn target(&self, reference: &Value) -> Option<&'a Value> {
        let pointer = reference["$ref"].as_str()?.strip_prefix('#')?;
        self.document.pointer(pointer)
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn routes_parameters_fields_and_values_are_found() {
        let order = json!({"$ref": "#/components/schemas/Order"});
        let document = json!({
            "paths": {"/x": {"get": {}, "post": {
                "parameters": [
                    {"$ref": "#/components/parameters/level"},
                    {"in": "header", "name": "X-Request-Id"},
                ],
                "requestBody": {"content": {"application/json": {"schema": {"oneOf": [order]}}}},
            }}},
            "components": {
                "parameters": {"level": {"in": "query", "name": "level", "schema": {"enum": ["one"]}}},
                "schemas": {"Order": {"properties": {
                    "steps": {"items": {"properties": {"id": {}}}},
                    "next": order,
                }}},
            },
        });
        let expected = [
            "get /x",
            "post /x",
            "post /x .next",
            "post /x .steps",
            "post /x .steps .id",
            "post /x ?level",
            "post /x ?level =one",
        ];
        assert_eq!(Vec::from_iter(inputs(&document)), expected);
    }

    #[test]
    fn only_a_document_can_deny_a_feature() {
        let document = json!({"paths": {"/api/v1/log": {"get": {}}}});
        assert_eq!(Feature::LOG.is_in(&document), Some(true));
        assert_eq!(Feature::HISTORY.is_in(&document), Some(false));
        assert_eq!(Feature::LOG.is_in(&json!({"error": "no"})), None);
    }

    #[test]
    fn a_feature_includes_its_parts_only() {
        assert!(Feature::LOG.includes("get /api/v1/log"));
        assert!(Feature::LOG.includes("get /api/v1/log ?after"));
        assert!(!Feature::LOG.includes("get /api/v1/login"));
    }
}
