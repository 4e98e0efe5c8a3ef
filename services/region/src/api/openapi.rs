//! The OpenAPI 3.1 document, generated from the handlers and wire types.

use serde_json::{Value, json};
use utoipa::OpenApi;

use crate::api;
use crate::http::problem::Code;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "dedup",
        description = "Deduplication and idempotency service. Check or claim a key to find out whether you are the first to process it.\n\n\
            Keys belong to a topic, which sets how long they are retained (the window). Each key is stored in one home region, \
            usually selected by its prefix, as in `eu:order-123`.\n\n\
            Every verdict, including `duplicate`, is returned with status 200. Errors are `application/problem+json` (RFC 9457)."
    ),
    paths(
        api::check,
        api::check_batch,
        api::claim,
        api::claim_batch,
        api::tokens,
        api::ids,
        api::complete,
        api::complete_batch,
        api::release,
        api::release_batch,
        api::extend,
        api::extend_batch,
        api::lookup,
        api::find,
        api::last_forgotten,
        api::report_run,
        api::forget,
        api::forget_all,
        api::start_job,
        api::job,
        api::force_release,
        api::resolve,
        api::resolve_batch,
        api::put,
        api::get,
        api::list,
        api::delete,
        api::event,
        api::event_batch,
        api::entity,
        api::put_machine,
        api::machine,
        api::machines,
        api::delete_machine,
        api::open_claims,
        api::audit,
        api::conflicts,
        api::acknowledge_many,
        api::acknowledge,
        api::stats,
        api::segments,
        api::regions,
        api::healthz,
        api::readyz,
        api::metrics,
    )
)]
struct Document;

/// Returns the OpenAPI document as JSON.
pub fn openapi_json() -> String {
    let mut document = serde_json::to_value(Document::openapi()).unwrap_or_default();
    add_headers(&mut document);
    add_problems(&mut document);
    add_security(&mut document);
    name_alternatives(&mut document);
    document["servers"] = json!([{ "url": "/", "description": "The instance that serves this document." }]);
    document["tags"] = json!([
        { "name": "claims", "description": "Check and claim keys; complete, release and extend claims; and generate keys and ids." },
        { "name": "records", "description": "Look up and forget stored keys." },
        { "name": "topics", "description": "Manage topics and their policies." },
        { "name": "machines", "description": "Manage state machines and apply events to their entities." },
        { "name": "operators", "description": "Inspect the service, and resolve stuck claims and conflicts." },
        { "name": "health", "description": "Health checks and metrics." },
    ]);
    serde_json::to_string_pretty(&document).unwrap_or_else(|_| "{}".into())
}

/// Adds the `Problem` schema, and makes it the body of every error response that has no other.
fn add_problems(document: &mut Value) {
    let codes: Vec<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    document["components"]["schemas"]["Problem"] = json!({
        "type": "object",
        "description": "An error, in the format of RFC 9457. Some codes add further fields.",
        "required": ["type", "title", "status", "code"],
        "properties": {
            "type": { "type": "string", "description": "Path of the page that explains the error." },
            "title": { "type": "string" },
            "status": { "type": "integer" },
            "detail": { "type": "string" },
            "code": { "type": "string", "description": format!("{}; later versions may add codes.", codes.join(", ")) },
            "pointer": { "type": "string", "description": "JSON pointer to the invalid field." },
            "retry_without": { "type": "string", "description": "`result` or `note`: the claim is still open, so repeat the request without this field." },
            "home_region": { "type": "string", "description": "For `home-unavailable` of one key or claim: its home region or shard." },
            "applied": { "type": "string", "enum": ["no", "unknown"],
                "description": "For 503 and 429: whether the request took effect." },
            "retry": { "type": "string", "enum": ["any", "same_request_id"],
                "description": "For 503 and 429: whether a retry may use any `request_id` or must use the same one." },
            "retry_after_ms": { "type": "integer", "description": "For 503 and 429: time to wait before retrying, in milliseconds." },
        },
    });
    for responses in operations(document).filter_map(|operation| operation["responses"].as_object_mut()) {
        responses.entry("4XX").or_insert_with(|| json!({ "description": "The request is invalid or not permitted." }));
        for (status, response) in responses {
            // Tools reject the document unless every response has a description.
            if response["description"].as_str().is_none_or(str::is_empty) {
                response["description"] = if status.starts_with('2') { "Success." } else { "The request failed." }.into();
            }
            if (status.starts_with('4') || status.starts_with('5')) && response.get("content").is_none() {
                response["content"] = json!({ "application/problem+json": { "schema": { "$ref": "#/components/schemas/Problem" } } });
            }
        }
    }
}

/// Declares the bearer token as optional. Without configured callers, the service needs none and serves only the loopback interface.
fn add_security(document: &mut Value) {
    document["components"]["securitySchemes"] = json!({ "bearer": { "type": "http", "scheme": "bearer" } });
    document["security"] = json!([{ "bearer": [] }, {}]);
}

/// Names the alternatives of `oneOf` schemas, so that code generators can distinguish them.
fn name_alternatives(document: &mut Value) {
    let schemas = &mut document["components"]["schemas"];
    let named = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    // The indexes follow the order of the enum variants in `wire`.
    let mut verdict = schemas["BatchItem"]["oneOf"][1].clone();
    verdict["additionalProperties"] = false.into();
    schemas["VerdictItem"] = verdict;
    let mut problem = schemas["BatchItem"]["oneOf"][2].clone();
    problem["properties"]["problem"] = named("Problem");
    schemas["ProblemItem"] = problem;
    schemas["BatchItem"]["oneOf"][1] = named("VerdictItem");
    schemas["BatchItem"]["oneOf"][2] = named("ProblemItem");
    schemas["EventBatchItem"]["oneOf"][1] = named("VerdictItem");
    schemas["EventBatchItem"]["oneOf"][2] = named("ProblemItem");
    schemas["ResolveBatchItem"]["oneOf"][1] = named("ProblemItem");
    schemas["FinishBatchItem"]["oneOf"][1] = named("ProblemItem");
    for (schema, titles) in [("WindowValue", ["milliseconds", "forever"]), ("TimestampValue", ["time", "milliseconds"])] {
        for (at, title) in titles.into_iter().enumerate() {
            schemas[schema]["oneOf"][at]["title"] = title.into();
        }
    }
}

/// Adds the headers that handlers read directly, and a default 503 response, to the operations that call a home.
fn add_headers(document: &mut Value) {
    let deadline = json!({ "name": "Dedup-Deadline-Ms", "in": "header", "required": false, "schema": { "type": "integer", "minimum": 1 },
        "description": "Deadline for the response in milliseconds, including `wait_ms`. Send this header at most once." });
    let key = json!({ "name": "Idempotency-Key", "in": "header", "required": false, "schema": { "type": "string" },
        "description": "The key, raw or quoted, as an alternative to `key` in the body. Send this header at most once." });
    for (path, methods) in document["paths"].as_object_mut().into_iter().flatten() {
        let accepts_key_header = path.ends_with("/checks") || path.ends_with("/claims") && path.contains("{topic}");
        let headers: Vec<Value> = [&deadline].into_iter().chain(accepts_key_header.then_some(&key)).cloned().collect();
        let calls_homes = path.starts_with("/v1/topics/{topic}/")
            || path.starts_with("/v1/machines/{machine}/")
            || path.starts_with("/v1/claims")
            || path.starts_with("/v1/conflicts")
            || ["/v1/segments", "/v1/audit", "/v1/jobs/{job}", "/v1/ids", "/v1/records/find"].contains(&path.as_str());
        for operation in methods.as_object_mut().into_iter().flat_map(|methods| methods.values_mut()).filter(|_| calls_homes) {
            if let Some(responses) = operation["responses"].as_object_mut() {
                responses.entry("503").or_insert_with(|| json!({ "description": "The request could not be decided in time." }));
            }
            match operation["parameters"].as_array_mut() {
                Some(parameters) => parameters.extend(headers.clone()),
                None => operation["parameters"] = headers.clone().into(),
            }
        }
    }
}

fn operations(document: &mut Value) -> impl Iterator<Item = &mut Value> {
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    paths.filter_map(Value::as_object_mut).flat_map(|methods| methods.values_mut())
}
