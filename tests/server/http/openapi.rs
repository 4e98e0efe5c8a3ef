//! The OpenAPI document and the documentation page that an instance serves.

use serde_json::json;

use crate::support::api::get;
use crate::support::harness::{run, url};

/// The OpenAPI document lists every path, and the documentation page loads nothing from other hosts.
#[test]
fn the_api_documentation_is_complete_and_self_contained() {
    run(async {
        let url = url("eu", 0).await;
        let document = get(&url, "/openapi.json").await;
        assert_eq!(document.body["openapi"].as_str().map(|v| &v[..3]), Some("3.1"));
        let paths = document.body["paths"].as_object().unwrap();
        let named: Vec<String> =
            paths.iter().flat_map(|(path, item)| item.as_object().unwrap().keys().map(move |method| format!("{method} {path}"))).collect();
        for call in [
            "post /v1/topics/{topic}/checks",
            "post /v1/topics/{topic}/checks/batch",
            "post /v1/topics/{topic}/claims",
            "post /v1/topics/{topic}/claims/batch",
            "post /v1/claims/complete",
            "post /v1/claims/complete/batch",
            "post /v1/claims/release",
            "post /v1/claims/release/batch",
            "post /v1/claims/extend",
            "post /v1/claims/extend/batch",
            "post /v1/topics/{topic}/records/lookup",
            "post /v1/topics/{topic}/records/last-forgotten",
            "post /v1/topics/{topic}/filter-runs",
            "post /v1/topics/{topic}/records/forget",
            "post /v1/topics/{topic}/records/force-release",
            "get /v1/topics",
            "put /v1/topics/{topic}",
            "get /v1/topics/{topic}",
            "delete /v1/topics/{topic}",
            "get /v1/claims",
            "get /v1/audit",
            "get /v1/stats",
            "get /v1/regions",
            "get /healthz",
            "get /readyz",
            "get /metrics",
        ] {
            assert!(named.iter().any(|n| n == call), "{call} is missing in {named:?}");
        }
        // Every error response declares a problem body, and the document declares bearer authentication.
        for (path, item) in paths {
            for (method, operation) in item.as_object().unwrap() {
                for (status, response) in operation["responses"].as_object().unwrap() {
                    let body = response["content"].as_object();
                    let problem = body.is_some_and(|b| b.contains_key("application/problem+json"));
                    assert!(status.starts_with('2') || path == "/readyz" || problem, "{method} {path} {status}: {response}");
                    // Validators and generators reject a response without a description.
                    assert!(response["description"].as_str().is_some_and(|d| !d.is_empty()), "{method} {path} {status}: {response}");
                }
            }
        }
        let codes = document.body["components"]["schemas"]["Problem"]["properties"]["code"]["description"].as_str().unwrap();
        assert!(codes.contains("lease-lost") && codes.contains("claim-outcome-unknown"), "{codes}");
        assert_eq!(document.body["components"]["securitySchemes"]["bearer"]["scheme"], json!("bearer"));
        let page = get(&url, "/docs/").await;
        let html = page.body.as_str().unwrap();
        assert!(page.status == 200 && html.contains("swagger"), "{html}");
        assert!(!html.contains("https://") && !html.contains("http://"), "{html}");
        let healthy = get(&url, "/readyz").await;
        assert_eq!(
            (healthy.status, healthy.body["status"].clone(), healthy.body["homes"][0]["state"].clone()),
            (200, json!("ready"), json!("up"))
        );
        let regions = get(&url, "/v1/regions").await;
        assert_eq!(regions.body["homes"].as_array().unwrap().len(), 2);
    });
}
