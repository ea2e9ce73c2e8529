//! The service behind [`Once`]: it runs a handler if that is necessary, stores its answer, and
//! replays it.

use std::{future::Future, pin::Pin, rc::Rc, task};

use actix_web::{
    Error as ActixError, HttpMessage, HttpRequest, HttpResponse, Responder, ResponseError,
    body::{BoxBody, MessageBody, to_bytes_limited},
    dev::{Service, ServiceRequest, ServiceResponse},
    error::{ErrorInternalServerError, ErrorServiceUnavailable},
    http::{StatusCode, header::CONTENT_TYPE},
    rt,
};
use bytes::Bytes;
use consensus_core::saga::{Answer, Op, Request};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::{
    super::{Guarded, PAYLOAD_BYTES_MAX},
    REJECTED, Rejected,
    once::Once,
    requests::{Reply, Runner},
    step_output::Output,
};
use crate::{
    base::error::Error,
    group::calls::encoding::{decode, encode},
};

/// The answer that replaces an answer which is too large to be stored.
const TOO_LARGE: &str = "the step was carried out, but its answer has more than 64 KiB and is not \
                         stored; store the data elsewhere, and return a reference to it";

/// A service whose handlers [`Once`] guards.
pub struct OnceService<S> {
    pub(super) service: Rc<S>,
    pub(super) once: Once,
}

/// A stored answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredAnswer {
    pub(super) status: u16,
    content_type: Option<String>,
    pub(super) body: Bytes,
}

impl<S> std::fmt::Debug for OnceService<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OnceService({:?})", self.once)
    }
}

impl<S, B> Service<ServiceRequest> for OnceService<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = ActixError> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<BoxBody>;
    type Error = ActixError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, ActixError>>>>;

    fn poll_ready(&self, cx: &mut task::Context<'_>) -> task::Poll<Result<(), ActixError>> {
        self.service.poll_ready(cx)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let service = Rc::clone(&self.service);
        let once = self.once.clone();
        Box::pin(async move {
            let Some(of) = once.read_request(request.headers())? else {
                return Ok(service.call(request).await?.map_into_boxed_body());
            };
            // The limit is measured from before any other process can know this runner: see
            // `Once::limit`.
            let until = once.handler_deadline();
            let runner = random_runner().map_err(ErrorInternalServerError)?;
            let output = match once.admit(of, runner).await? {
                Reply::Run(output) => output,
                Reply::Replay(answer) => {
                    let response = replayed(of.key.op, answer, &request);
                    return Ok(request.into_response(response));
                }
                Reply::Busy(_) | Reply::Refused | Reply::Finished(_) => {
                    let response = refusal(request.request());
                    return Ok(request.into_response(response));
                }
            };
            if of.key.op == Op::Undo {
                let kept = output.filter(|output| !output.is_empty());
                let kept = kept.map(|output| decode::<StoredAnswer>(&output)).transpose()?;
                let known = kept.filter(|kept| kept.is_success());
                request.extensions_mut().insert(Output(known));
            }
            // The handler has a task of its own, so that it continues if the caller stops waiting.
            let carried = carry_out(service, request, once.clone(), until, of, runner);
            rt::spawn(carried).await.unwrap_or_else(|broken| {
                once.give_up(of, runner);
                Err(ErrorInternalServerError(format!("the handler did not finish: {broken}")))
            })
        })
    }
}

/// Runs a handler, stores its answer, and then returns it.
async fn carry_out<S, B>(
    service: Rc<S>,
    request: ServiceRequest,
    once: Once,
    until: Instant,
    of: Request,
    runner: Runner,
) -> Result<ServiceResponse<BoxBody>, ActixError>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = ActixError>,
    B: MessageBody + 'static,
{
    let running = async { classify(service.call(request).await?).await };
    let result = timeout_at(until, running).await.unwrap_or_else(|_| {
        Err(ErrorServiceUnavailable("the handler exceeded the time limit of `Once::limit`"))
    });
    let (answer, response) = match result {
        Ok(classified) => classified,
        Err(error) => {
            once.finish(of, runner, None).await?;
            return Err(error);
        }
    };
    let is_final = answer.is_some();
    let is_accepted = once.finish(of, runner, answer).await?;
    if is_final && !is_accepted {
        let (request, _) = response.into_parts();
        let refused = refusal(&request);
        return Ok(ServiceResponse::new(request, refused));
    }
    Ok(response)
}

/// Returns the answer to store before a response is sent, if that is final, and the response.
async fn classify<B: MessageBody + 'static>(
    response: ServiceResponse<B>,
) -> Result<(Option<Answer>, ServiceResponse<BoxBody>), ActixError> {
    let status = response.status();
    if !status.is_success() && status.as_u16() != REJECTED {
        return Ok((None, response.map_into_boxed_body()));
    }
    let (request, response) = response.into_parts();
    let (head, body) = response.into_parts();
    let content_type = head.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let content_type = content_type.map(str::to_owned);
    // The stored answer is slightly larger than its body, and still fits into a command.
    let Ok(body) = to_bytes_limited(body, PAYLOAD_BYTES_MAX).await else {
        let kept = StoredAnswer::too_large();
        let answer = status.is_success().then(|| encode(&kept).map(Answer::Done)).transpose()?;
        return Ok((answer, ServiceResponse::new(request, kept.response())));
    };
    let body = body.map_err(|error| ErrorInternalServerError(error.into().to_string()))?;
    let kept = encode(&StoredAnswer { status: status.as_u16(), content_type, body: body.clone() })?;
    let refusal = super::read_answer::<Rejected>(&body).is_ok();
    let response = ServiceResponse::new(request, head.set_body(body)).map_into_boxed_body();
    Ok(match (status.is_success(), refusal) {
        (true, _) => (Some(Answer::Done(kept)), response),
        (false, true) => (Some(Answer::Rejected(kept)), response),
        (false, false) => (None, response),
    })
}

impl StoredAnswer {
    fn too_large() -> Self {
        let body = Bytes::from_static(TOO_LARGE.as_bytes());
        let status = StatusCode::INTERNAL_SERVER_ERROR.as_u16();
        Self { status, content_type: Some("text/plain; charset=utf-8".to_owned()), body }
    }

    fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    fn response(self) -> HttpResponse {
        let status = StatusCode::from_u16(self.status);
        let mut response = HttpResponse::build(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR));
        if let Some(content_type) = self.content_type {
            response.insert_header((CONTENT_TYPE, content_type));
        }
        response.body(self.body)
    }
}

/// Returns the response for a stored answer.
fn replayed(op: Op, answer: Answer, request: &ServiceRequest) -> HttpResponse {
    let (Answer::Done(kept) | Answer::Rejected(kept)) = answer;
    if kept.is_empty() && op == Op::Undo {
        // There was nothing to undo, and the barrier's own answer is empty.
        return Guarded::Done(()).respond_to(request.request());
    }
    let kept = decode::<StoredAnswer>(&kept);
    kept.map_or_else(|error| error.error_response(), StoredAnswer::response)
}

fn refusal(request: &HttpRequest) -> HttpResponse {
    Guarded::<()>::Refused.respond_to(request)
}

fn random_runner() -> Result<Runner, Error> {
    let mut runner = [0; 16];
    getrandom::fill(&mut runner).map_err(Error::application)?;
    Ok(Runner::from_le_bytes(runner))
}
