//! What a node accepts in requests, and which parts of that the previous release lacks.
//!
//! A node refuses routes, parameters and fields that it does not know, and does nothing. Its `OpenAPI` document is
//! generated from the same types. So the document alone decides whether a node has a [`Feature`]. A version cannot,
//! because all builds between two releases share one.

use std::collections::BTreeSet;

use serde_json::Value;

/// Where a node serves its document.
pub const DOCUMENT_PATH: &str = "/api/v1/openapi.json";

/// A route, parameter, field or value that the previous release lacks. It includes everything below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// As in [`inputs`].
    pub input: &'static str,
    /// Completes "the node's version cannot ...".
    pub ability: &'static str,
}

impl Feature {
    pub const RETURN_TO_CHANGE_SET: Self = Self {
        input: "post /api/v1/change-sets .returns_to",
        ability: "undo several change sets at once",
    };
    pub const CHANGE_SET_WITHOUT_UNDO: Self = Self {
        input: "post /api/v1/change-sets .no_undo",
        ability: "delete the plan of a change set at its end",
    };
    pub const LAST_WRITES: Self = Self {
        input: "get /api/v1/versions ?stored",
        ability: "list the last writes of a prefix without history",
    };

    /// Each feature is a constant of this type, and is listed here.
    pub const ALL: &[Self] = &[
        Self::RETURN_TO_CHANGE_SET,
        Self::CHANGE_SET_WITHOUT_UNDO,
        Self::LAST_WRITES,
    ];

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

    const LOG: Feature = Feature {
        input: "get /api/v1/log",
        ability: "show its log",
    };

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
        assert_eq!(LOG.is_in(&document), Some(true));
        let without = json!({"paths": {"/api/v1/status": {"get": {}}}});
        assert_eq!(LOG.is_in(&without), Some(false));
        assert_eq!(LOG.is_in(&json!({"error": "no"})), None);
    }

    #[test]
    fn a_feature_includes_its_parts_only() {
        assert!(LOG.includes("get /api/v1/log"));
        assert!(LOG.includes("get /api/v1/log ?after"));
        assert!(!LOG.includes("get /api/v1/login"));
    }
}
