//! Serves the files of the console. They have no data, so they need no credentials.

use actix_web::{HttpRequest, HttpResponse, http::Method};

use crate::{config::table::CONSOLE, node::Shared};

macro_rules! files { ($($name:literal),+ $(,)?) => { &[$(($name, include_str!($name))),+] }; }

const FILES: &[(&str, &str)] = files![
    "actor.js",
    "api.js",
    "calls.js",
    "chart.js",
    "cluster.js",
    "dev.js",
    "dialog.js",
    "dom.js",
    "fields.js",
    "forms.js",
    "groups.js",
    "icon.svg",
    "index.html",
    "indexes.js",
    "main.js",
    "parts.js",
    "records.js",
    "regions.js",
    "replies.js",
    "runs.js",
    "sagas.js",
    "state.js",
    "style.css",
    "transactions.js"
];

/// No inline code, no markup from strings, no frames, and no other host.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'; connect-src 'self'";

/// Returns the answer, if a request is for the console.
pub(super) fn answer(node: &Shared, request: &HttpRequest) -> Option<HttpResponse> {
    if !matches!(*request.method(), Method::GET | Method::HEAD)
        || !node.settings.current().get(&CONSOLE)
    {
        return None;
    }
    let name = match request.path() {
        // The program may be about to add a route of its own.
        "/" if node.catalog.is_starting() => return None,
        "/" => return Some(HttpResponse::Found().insert_header(("Location", "/console")).finish()),
        "/console" | "/console/" => "index.html",
        path => path.strip_prefix("/console/")?,
    };
    let (_, text) = FILES.iter().find(|(file, _)| *file == name)?;
    let kind = match name.rsplit_once('.')?.1 {
        "html" => "text/html",
        "css" => "text/css",
        "svg" => "image/svg+xml",
        _ => "text/javascript",
    };
    // Under `dev`, the page asks each node directly. The policy ends with `connect-src`.
    let mut policy = POLICY.to_owned();
    for port in super::dev::ports(node) {
        policy += &format!(" http://127.0.0.1:{port}");
    }
    Some(
        HttpResponse::Ok()
            .content_type(format!("{kind}; charset=utf-8"))
            .insert_header(("Content-Security-Policy", policy))
            .insert_header(("X-Content-Type-Options", "nosniff"))
            .insert_header(("Cross-Origin-Opener-Policy", "same-origin"))
            .insert_header(("Cache-Control", "no-cache"))
            .body(*text),
    )
}
