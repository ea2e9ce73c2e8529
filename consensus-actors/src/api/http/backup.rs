//! Sends backups while they are encoded, and records those that were stored.

use std::io;

use actix_web::HttpResponse;
use futures_util::stream::poll_fn;
use serde::Deserialize;
use tokio::sync::mpsc;

use super::{Request, read_parameters};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
        runtime,
    },
    group::write_pause::PAUSE_DEFAULT,
    node::{
        data_directory::seed::format::{Part, Writer},
        operations::backup::{follow, last_backup, save},
    },
};

/// How many pieces of up to about 1 MiB wait for the caller.
const PIECES_MAX: usize = 2;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupArguments {
    pause_max: Option<String>,
}

pub(super) async fn backup(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = request;
    let pause_max = read_parameters::<BackupArguments>(&http, "?pause_max=2s")?.pause_max;
    let pause_max = pause_max.map_or(Ok(PAUSE_DEFAULT), |text| text.into_duration())?;
    let backup = save::backup(node, pause_max).await?;
    Ok(stream(|parts| backup.write(parts)))
}

pub(super) async fn follow(request: Request) -> Result<HttpResponse> {
    let asked: follow::Request = serde_json::from_slice(&request.body).map_err(|error| {
        let message = format!(
            "this is no request of an archiver: {error}; use `backup follow` of this node's release"
        );
        Error::new(Code::MalformedBody, message)
    })?;
    follow::audit(&request.node, request.caller().label(), &asked.wanted);
    let answer = follow::prepare(&request.node, asked).await?;
    Ok(stream(|parts| answer.write(parts)))
}

pub(super) async fn record(Request { node, http, .. }: Request) -> Result<HttpResponse> {
    let stored = read_parameters(&http, "?time_ms= with the time of the backup")?;
    last_backup::record_everywhere(&node, stored).await;
    Ok(HttpResponse::Ok().json(last_backup::status(&node)))
}

fn stream<F: Future<Output = io::Result<()>> + 'static>(
    write: impl FnOnce(mpsc::Sender<Part>) -> F,
) -> HttpResponse {
    let (sender, mut parts) = mpsc::channel(PIECES_MAX);
    let writing = write(sender);
    runtime::spawn(async move {
        if let Err(error) = writing.await {
            tracing::error!(%error, "a backup has failed");
        }
    });
    let mut writer = Writer::new(Vec::new());
    let pieces = poll_fn(move |cx| {
        let encode = |part: Part| writer.put(&part).map(|()| writer.take_written());
        parts.poll_recv(cx).map(|part| part.map(encode))
    });
    HttpResponse::Ok().content_type("application/octet-stream").streaming(pieces)
}
