//! Routes of your own on the node's HTTP server.
//!
//! ```no_run
//! use consensus_actors::{Node, Result, Role, http::Caller};
//!
//! async fn greet(caller: Caller) -> String {
//!     format!("hello, {}", caller.name.unwrap_or_default())
//! }
//!
//! # fn example(node: Node) -> Result {
//! node.routes(|config| {
//!     config.get("/hello", Role::Read, greet).summary("Greets the caller.");
//! })
//! # }
//! ```
//!
//! A handler may return [`Result`](crate::Result). Its error becomes a problem document.
//! [`Error::with_status`](crate::Error::with_status) chooses its status.
//!
//! The setting `public_http` opens a second address that serves only these routes. A program can
//! authenticate its own users there with an extractor ([`FromRequest`]) or with middleware
//! ([`Routes::wrap`]). For other items of actix-web, add version 4 of it to your dependencies.

// The modules `header` and `middleware` are not exported whole. They have items named `From` and
// `Future`, so the compiler would spell out the paths of those traits in a program's errors.
pub use actix_web::{
    Error as ActixError, FromRequest, HttpMessage, HttpRequest, HttpResponse, Responder,
    ResponseError,
    body::BoxBody,
    dev::{Payload, ServiceRequest, ServiceResponse},
    http::{
        Method, StatusCode,
        header::{HeaderName, HeaderValue},
    },
    middleware::{DefaultHeaders, Next, from_fn},
    web,
};

#[doc(hidden)]
pub use crate::api::http::typed_routes::Signature;
pub use crate::api::http::{
    streams::{EventStream, server_sent_events},
    typed_routes::{RouteArgument, RouteDescription, RouteResult},
    user_routes::{Caller, Routes},
};
