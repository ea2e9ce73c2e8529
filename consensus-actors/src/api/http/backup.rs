//! `POST /v1/backup`: sends a backup while it is encoded.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use actix_web::{
    HttpResponse,
    body::{BodySize, MessageBody},
};
use bytes::Bytes;
use serde::Deserialize;
use tokio::sync::mpsc;

use super::{Request, read_parameters};
use crate::{
    base::{duration::IntoDuration, error::Result, runtime},
    group::write_pause::PAUSE_DEFAULT,
    node::backup::save,
};

/// How many pieces of up to about 1 MiB wait for the caller.
const PIECES_MAX: usize = 8;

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
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    runtime::spawn(async move {
        if let Err(error) = backup.write(sender).await {
            tracing::error!(%error, "a backup has failed");
        }
    });
    Ok(HttpResponse::Ok().content_type("application/octet-stream").body(StreamedBody(receiver)))
}

struct StreamedBody(mpsc::Receiver<Bytes>);

impl MessageBody for StreamedBody {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Infallible>>> {
        self.get_mut().0.poll_recv(cx).map(|piece| piece.map(Ok))
    }
}
