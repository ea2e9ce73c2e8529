//! Applies many independent commands for one request. Each is checked, admitted and answered as a
//! single call is.

use std::borrow::Cow;

use actix_web::{HttpResponse, ResponseError, http::header::ContentType};
use bytes::Bytes;
use consensus_core::Outcome;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Request, calls, deadline, levels, problem, read_parameters};
use crate::{
    base::{
        arguments::Arguments,
        error::{Code, Error, Result},
        json,
    },
    config::constants::BATCH_CALLS_MAX,
    group::{
        calls::call::{Call, await_answer},
        eventual::request::EventualOptions,
        named_call::NamedCall,
    },
};

/// Once an answer is this long, it leaves out all replies but short ones.
const ANSWER_BYTES_MAX: usize = 16 << 20;
const SHORT_REPLY_BYTES: usize = 1 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    #[serde(default)]
    dry_run: bool,
    fingerprints: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    #[serde(borrow)]
    calls: Vec<RequestedCall<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestedCall<'a> {
    key: Option<String>,
    #[serde(borrow)]
    call: Cow<'a, str>,
    #[serde(borrow)]
    arguments: Option<&'a RawValue>,
    idempotency_key: Option<String>,
}

pub(super) async fn batch(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [name, ..], .. } = &request;
    let Parameters { dry_run, fingerprints } = read_parameters(http, "?dry_run=true")?;
    if let Some(expected) = fingerprints
        && !node.identity.fingerprints().iter().any(|own| expected.contains(own))
    {
        let message = "this is another cluster, or it was restored or created anew; it may lack \
                       earlier batches, so check its states";
        return Err(Error::new(Code::OtherCluster, message));
    }
    if http.headers().contains_key("idempotency-key") {
        let message = "a batch has no idempotency key; give each call its `idempotency_key`";
        return Err(Error::new(Code::InvalidKey, message));
    }
    let kind = node.catalog.group_or_family(name)?.kind;
    let eventual = levels::of_write(http)?;
    let deadline = deadline(http)?;
    let session = levels::session(http)?;
    let body = json::without_mark(&request.body);

    // All calls are sent before the first is awaited, so that they share entries of the logs.
    let mut pending = Vec::new();
    for requested in read_calls(&body)? {
        let sent = prepare(&request, &requested, &eventual).and_then(|(call, may_batch)| {
            let send = || call.with_deadline(deadline).send_as(may_batch);
            (!dry_run).then(send).transpose()
        });
        pending.push((sent, (kind.reply_to_json)(&requested.call)));
    }
    let mut results = Vec::with_capacity(pending.len());
    let mut answer_bytes = 0;
    for (sent, to_json) in pending {
        let result = match sent {
            Ok(Some(answered)) => await_answer(answered).await.and_then(|answer| {
                session.add_token(answer.session_token());
                describe_reply(&answer.reply, to_json, answer_bytes)
            }),
            Ok(None) => Ok("{}".to_owned()),
            Err(error) => Err(error),
        };
        let result = result.unwrap_or_else(|error| {
            format!(r#"{{"error":{}}}"#, problem::document(&error, error.status_code()))
        });
        answer_bytes += result.len();
        results.push(result);
    }
    let answer = format!(r#"{{"results":[{}]}}"#, results.join(","));
    Ok(levels::ok_with_token(session.token()).content_type(ContentType::json()).body(answer))
}

fn read_calls(body: &[u8]) -> Result<Vec<RequestedCall<'_>>> {
    let Batch { calls } = serde_json::from_slice(body).map_err(|error| {
        let example = r#"{"calls":[{"key":"alice","call":"deposit","arguments":{"cents":30}}]}"#;
        Error::new(Code::MalformedBody, format!("the body is no batch: {error}; write {example}"))
    })?;
    if calls.len() > BATCH_CALLS_MAX {
        let message = format!("a batch has at most {BATCH_CALLS_MAX} calls; send several batches");
        return Err(Error::new(Code::TooLarge, message));
    }
    Ok(calls)
}

/// Also returns whether the command may share an entry of the log.
fn prepare(
    request: &Request,
    requested: &RequestedCall<'_>,
    eventual: &EventualOptions,
) -> Result<(Call<Bytes>, bool)> {
    let state = requested.key.as_deref();
    let name = &requested.call;
    let group = calls::group(request, state, name, true)?;
    let json = requested.arguments.map_or("{}", RawValue::get);
    let arguments = Arguments::Json(calls::json_arguments(json.as_bytes(), &[])?);
    let call = NamedCall { state, name, arguments, eventual: eventual.clone() };
    group.command_call(call, requested.idempotency_key.as_deref())
}

fn describe_reply(reply: &[u8], to_json: json::ToJson, answer_bytes: usize) -> Result<String> {
    if answer_bytes > ANSWER_BYTES_MAX && reply.len() > SHORT_REPLY_BYTES {
        let message = "the command was applied, but the answer has no room for its reply; send \
                       smaller batches";
        return Err(Error::new(Code::TooLarge, message).having(Outcome::Applied));
    }
    Ok(format!(r#"{{"reply":{}}}"#, to_json(reply)?))
}
