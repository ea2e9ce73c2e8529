//! Routes of your own on the node's HTTP server.
//!
//! ```no_run
//! use consensus_actors::{Node, Result, Role, http::{Caller, web}};
//!
//! async fn greet(caller: Caller) -> String {
//!     format!("hello, {}", caller.name.unwrap_or_default())
//! }
//!
//! # fn example(node: Node) -> Result {
//! node.routes(|config| {
//!     config.route("/hello", Role::Read, web::get().to(greet));
//! })
//! # }
//! ```
//!
//! A handler may return [`Result`](crate::Result). Its error becomes a problem document.
//! For other items of actix-web, add version 4 of it to your dependencies.

pub use actix_web::{HttpRequest, HttpResponse, Responder, http::StatusCode, web};

pub use crate::api::http::{
    streams::server_sent_events,
    user_routes::{Caller, Routes},
};
