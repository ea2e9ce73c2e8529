//! The limit in `comparison/http`: an actix-web handler that only parses a put. Takes its address.

use actix_web::{App, HttpServer, web};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Put {
    #[serde(rename = "key")]
    _key: String,
    value: String,
}

#[derive(Serialize)]
struct Answer {
    reply: String,
}

async fn put(web::Json(put): web::Json<Put>) -> web::Json<Answer> {
    web::Json(Answer { reply: put.value })
}

fn main() -> std::io::Result<()> {
    let server = HttpServer::new(|| App::new().default_service(web::to(put))).workers(1);
    actix_rt::System::new()
        .block_on(server.bind(std::env::args().nth(1).unwrap_or_default())?.run())
}
