//! The `OpenAPI` document.
//!
//! `#[utoipa::path]` on each handler describes its operation, and `routes!` in `api.rs` collects them
//! with the routes. This file adds what all operations have in common.

use ringmaster_shared::{
    api::{HEADER_COORDINATOR, HEADER_REQUEST_ID, HEADER_RING_EPOCH, data::Consistency},
    error::ErrorBody,
};
use utoipa::{
    OpenApi as _, ToSchema,
    openapi::{
        Content, Object, OpenApi, Ref, RefOr, Required, Response, Schema, Type,
        header::HeaderBuilder,
        path::{Operation, ParameterBuilder, ParameterIn},
        request_body::RequestBody,
        security::{HttpAuthScheme, HttpBuilder, SecurityScheme},
    },
};

use crate::api::middleware::login;

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "ringd",
        description = "One node of a leaderless, replicated key-value cluster. HEAD works where GET does."
    ),
    components(schemas(ErrorBody, Consistency))
)]
struct Outline;

/// The bytes of a value, without JSON.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct RawBytes(#[expect(dead_code, reason = "only its name and form count")] Vec<u8>);

/// Errors with their own entry among the components: status, name and meaning.
type Errors = &'static [(&'static str, &'static str, &'static str)];

const ALWAYS: Errors = &[
    (
        "400",
        "BadRequest",
        "The query, a header or the body is invalid",
    ),
    ("401", "NotAuthenticated", "The node requires a valid token"),
    (
        "403",
        "NotAllowed",
        "Sent by a foreign web page, under an unknown host name, without TLS, or with a token that lacks the right",
    ),
    ("default", "Error", "Any other error"),
];
const WITH_BODY: Errors = &[
    ("408", "RequestTimeout", "The body did not arrive in time"),
    ("413", "TooLarge", "The body is too large"),
    (
        "415",
        "UnsupportedMediaType",
        "The Content-Type or the Content-Encoding is not supported",
    ),
    ("429", "TooBusy", "Overloaded; nothing was done"),
];
const OF_DATA: Errors = &[
    ("429", "TooBusy", "Overloaded; nothing was done"),
    (
        "503",
        "Unavailable",
        "Too few replicas answer, or no node serves; nothing was done",
    ),
    (
        "504",
        "DeadlineExceeded",
        "The deadline passed; a write may have taken place",
    ),
];
/// Headers of answers: name, name among the components, and meaning.
const HEADERS: [(&str, &str, &str); 4] = [
    (
        HEADER_REQUEST_ID,
        "RequestId",
        "The request's own, or a new one",
    ),
    (
        HEADER_RING_EPOCH,
        "RingEpoch",
        "0 before the node knows a ring",
    ),
    (
        HEADER_COORDINATOR,
        "Coordinator",
        "The node that carried out a forwarded request",
    ),
    ("retry-after", "RetryAfter", "Seconds"),
];

/// The document to which the router adds its paths.
pub fn outline() -> OpenApi {
    Outline::openapi()
}

/// Adds what all paths have in common.
pub fn finished(mut document: OpenApi) -> OpenApi {
    // each path states its own right
    document.security = Some(Vec::new());
    for item in document.paths.paths.values_mut() {
        let operations = [
            &mut item.get,
            &mut item.put,
            &mut item.post,
            &mut item.delete,
        ];
        for operation in operations.into_iter().flatten() {
            complete(operation);
        }
    }
    let components = document.components.get_or_insert_default();
    let bearer = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some(
            "Needed where the node has a login. The scope is the right that the token needs",
        ))
        .build();
    components.add_security_scheme(login::SCHEME, SecurityScheme::Http(bearer));
    let text = || Some(Object::with_type(Type::String));
    for (_, name, meaning) in HEADERS {
        let header = HeaderBuilder::new()
            .schema(text())
            .description(Some(meaning));
        let header = header.build().into();
        components.headers.insert(name.to_owned(), header);
    }
    for (status, name, meaning) in [ALWAYS, WITH_BODY, OF_DATA].into_iter().flatten() {
        let mut error = Response::new(*meaning);
        describe(status, &mut error, false);
        components
            .responses
            .insert((*name).to_owned(), error.into());
    }
    let request_id = ParameterBuilder::new()
        .name("X-Request-Id")
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(
            "Identifies the request in the response and in the node's log",
        ))
        .schema(text());
    let request_id = request_id.build().into();
    components
        .parameters
        .insert("RequestId".to_owned(), request_id);
    document
}

fn complete(operation: &mut Operation) {
    let is_data = operation.tags.iter().flatten().any(|tag| tag == "data");
    let parameters = operation.parameters.get_or_insert_default();
    parameters.push(component("parameters", "RequestId"));
    if let Some(RefOr::T(body)) = &mut operation.request_body {
        optional(body);
    }
    let responses = &mut operation.responses.responses;
    for (status, response) in responses.iter_mut() {
        if let RefOr::T(response) = response {
            describe(status, response, is_data);
        }
    }
    let mut errors = vec![ALWAYS];
    errors.extend(operation.request_body.is_some().then_some(WITH_BODY));
    errors.extend(is_data.then_some(OF_DATA));
    for (status, name, _) in errors.into_iter().flatten() {
        responses
            .entry((*status).to_owned())
            .or_insert_with(|| component("responses", name));
    }
}

fn component<T>(kind: &str, name: &str) -> RefOr<T> {
    RefOr::Ref(Ref::new(format!("#/components/{kind}/{name}")))
}

/// A body that may be missing: utoipa describes an `Option` as a choice of `null` and the type, and
/// a client generated from that would have to send `null`.
fn optional(body: &mut RequestBody) {
    let is_null = |item: &RefOr<Schema>| matches!(item, RefOr::T(Schema::Object(object)) if object.schema_type == Type::Null.into());
    for content in body.content.values_mut() {
        let RefOr::T(content) = content else { continue };
        let Some(RefOr::T(Schema::OneOf(choice))) = &content.schema else {
            continue;
        };
        let (null, types): (Vec<_>, Vec<_>) = choice.items.iter().partition(|item| is_null(item));
        if let ([_], [only]) = (&*null, &*types) {
            content.schema = Some((*only).clone());
            body.required = Some(Required::False);
        }
    }
}

/// Adds the headers of an answer, and the format of an error.
fn describe(status: &str, response: &mut Response, is_data: bool) {
    let is_error = !matches!(status.as_bytes().first(), Some(b'1'..=b'3'));
    if is_error && response.content.is_empty() {
        let error = Content::new(Some(Ref::from_schema_name("ErrorBody")));
        let json = "application/json".to_owned();
        response.content.insert(json, error.into());
    }
    if response.description.is_empty() {
        // the specification requires one
        "Success".clone_into(&mut response.description);
    }
    for (header, name, _) in HEADERS {
        let has = match header {
            HEADER_COORDINATOR => is_data,
            "retry-after" => matches!(status, "429" | "503"),
            _ => true,
        };
        if has {
            let header = header.to_owned();
            response.headers.insert(header, component("headers", name));
        }
    }
}
