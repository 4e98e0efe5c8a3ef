//! Serves the OpenAPI document and Swagger UI. All assets are embedded, so the page needs no other host.

use std::sync::{Arc, LazyLock};

use actix_web::http::header::{CONTENT_ENCODING, ContentEncoding, ContentType};
use actix_web::web::Path;
use actix_web::{HttpResponse, HttpResponseBuilder};
use utoipa_swagger_ui::{Config, serve};

use crate::api::openapi::openapi_json;
use crate::http::problem::{Code, Problem};

/// Serves the OpenAPI document.
pub async fn openapi() -> HttpResponse {
    static DOCUMENT: LazyLock<String> = LazyLock::new(openapi_json);
    HttpResponse::Ok().content_type(ContentType::json()).body(DOCUMENT.as_str())
}

/// Redirects `/docs` to `/docs/`.
pub async fn docs() -> HttpResponse {
    HttpResponse::MovedPermanently().insert_header(("location", "/docs/")).finish()
}

/// Serves Swagger UI and its assets. A missing file returns the usual `not-found` problem.
pub async fn page(path: Path<String>) -> Result<HttpResponse, Problem> {
    let file = serve(&path, Arc::new(Config::from("/openapi.json")));
    let file = file.ok().flatten().ok_or_else(|| Problem::new(Code::NotFound, "this file does not exist under /docs"))?;
    let mut response: HttpResponseBuilder = HttpResponse::Ok();
    if file.gzpipped {
        response.insert_header((CONTENT_ENCODING, ContentEncoding::Gzip));
    }
    Ok(response.content_type(file.content_type).body(file.bytes.into_owned()))
}
