//! The middleware for services that keep their state elsewhere. It runs a handler only once for all
//! requests with the same effect.

use std::{
    collections::BTreeMap,
    future::{Ready, ready},
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use actix_web::{
    Error as ActixError,
    body::{BoxBody, MessageBody},
    dev::{Service, ServiceRequest, ServiceResponse, Transform},
    error::ErrorBadRequest,
    http::header::HeaderMap,
    rt,
};
use consensus_core::saga::{Answer, Request};
use tokio::time::Instant;

use super::{
    SAGA_COORDINATOR, SAGA_EPOCH,
    once_service::OnceService,
    requests::{Command, Query, Reply, Requests, Runner},
    serving::read,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    group::calls::source::Source,
    node::Node,
    replicated::client::Client,
};

/// The maximum number of runners whose time is measured because other requests wait for them.
const WATCHED_MAX: usize = 4_096;

/// Middleware that runs a handler only once for all requests of a saga with the same effect. It is
/// for services that keep their state elsewhere, where neither a [`Guard`](crate::saga::Guard) nor
/// a transaction with the rows of a barrier is possible.
///
/// ```no_run
/// use actix_web::{App, HttpResponse, HttpServer, Responder, web};
/// use consensus_actors::{
///     Node,
///     saga::{FromSaga, http::{StepOutput, Once}},
/// };
///
/// async fn book(FromSaga(of): FromSaga, nights: web::Json<u32>) -> impl Responder {
///     // .. calls another service, with `of.key` as idempotency key
///     # let _ = (of, nights);
///     HttpResponse::Ok().json("room 17")
/// }
///
/// async fn cancel(StepOutput(room): StepOutput<String>, FromSaga(of): FromSaga) -> impl Responder {
///     // .. frees the room, or the booking under the key if the room is unknown
///     # let _ = (room, of);
///     HttpResponse::Ok().json(())
/// }
///
/// # async fn serve(node: Node) -> Result<(), Box<dyn std::error::Error>> {
/// let once = Once::host(&node, "hotel-requests").await?;
/// HttpServer::new(move || {
///     App::new().service(
///         web::scope("/rooms")
///             .wrap(once.clone())
///             .route("/book", web::post().to(book))
///             .route("/cancel", web::post().to(cancel)),
///     )
/// })
/// .bind(("127.0.0.1", 8080))?
/// .run()
/// .await?;
/// # Ok(())
/// # }
/// ```
///
/// `Once` hosts a group that remembers each request by its key.
///
/// * A repeated request gets the first answer again. This applies to 2xx and to 409 with
///   `{"rejected": ..}`, with their content type and a body of at most 64 KiB.
/// * A step that arrives after its compensation is refused, as with [`Guarded::Refused`].
/// * A compensation without its step does nothing.
/// * Requests of an executor that was replaced are refused.
/// * A request that arrives while another one for the same effect is running is refused. Its saga
///   sends it again.
///
/// The handler of a compensation gets the answer of the step as [`StepOutput`](super::StepOutput).
///
/// # What does not hold
///
/// The effect and the record of its answer are not one transaction. If a service crashes between
/// the two, the effect has happened but has no answer, and the next request runs the handler again.
/// The handler also runs again after any answer that is not stored (5xx, for example), and if it
/// was suspended for longer than [`limit`](Once::limit) and continued later. So it must be safe to
/// run a handler again for the same key. Either the handler passes the key on to a service that
/// checks it, or its effect is idempotent. For other effects, use a replicated state with a
/// `Guard`, or PostgreSQL with its barrier.
///
/// A request of a replaced executor runs to its end if it was admitted before a request of the next
/// executor arrived.
///
/// A step that was started and never answered counts as done when it is undone. The compensation
/// runs, and finds `None` in `StepOutput`.
///
/// [`Guarded::Refused`]: crate::saga::Guarded::Refused
#[derive(Clone)]
pub struct Once {
    client: Client<Requests>,
    limit: Duration,
    admits_others: bool,
    /// The runners that other requests wait for, and since when this process has known each of
    /// them.
    watched: Arc<Mutex<BTreeMap<Runner, Instant>>>,
}

impl std::fmt::Debug for Once {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { limit, admits_others, .. } = self;
        write!(f, "Once(limit {limit:?}, admits others: {admits_others})")
    }
}

impl Once {
    /// Hosts the group `name`, which stores the answers. All nodes that serve the same requests
    /// must host it under the same name.
    ///
    /// # Errors
    /// Those of hosting any group.
    pub async fn host(node: &Node, name: &str) -> Result<Self> {
        let client = node.host::<Requests>(name).await?;
        let limit = Duration::from_secs(15);
        Ok(Self { client, limit, admits_others: false, watched: Arc::default() })
    }

    /// Sets how long a request may take, 15 s by default. All nodes must set the same limit. A
    /// handler that takes longer is dropped. If the process of a handler has stopped, another
    /// process takes over the request when it gets it again and has known of the handler for longer
    /// than this limit.
    #[must_use]
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Passes requests without the headers of a saga on to the handler, however often they arrive.
    /// By default they get 400, so that a step that forgets its headers does not run unprotected.
    #[must_use]
    pub fn admit_other_callers(mut self) -> Self {
        self.admits_others = true;
        self
    }

    /// Returns how many steps are remembered.
    ///
    /// # Errors
    /// Those of any call.
    pub async fn len(&self) -> Result<usize> {
        self.client.answer(&Query::Len).await
    }

    /// Tells whether no step is remembered.
    ///
    /// # Errors
    /// Those of any call.
    pub async fn is_empty(&self) -> Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// Returns the saga's request according to the headers; `None` if the request does not come
    /// from a saga and such requests are allowed.
    pub(super) fn read_request(&self, headers: &HeaderMap) -> Result<Option<Request>, ActixError> {
        // Other clients may send an idempotency key too, so that header does not identify a saga.
        let of_saga = [SAGA_COORDINATOR, SAGA_EPOCH].iter().any(|name| headers.contains_key(*name));
        if !of_saga && self.admits_others {
            return Ok(None);
        }
        read(headers).map(Some).map_err(ErrorBadRequest)
    }

    /// Returns when a handler that is started now has to be dropped.
    pub(super) fn handler_deadline(&self) -> Instant {
        Instant::now() + crate::base::duration::bounded(self.limit)
    }

    /// Asks the group what to do with a request.
    pub(super) async fn admit(&self, of: Request, runner: Runner) -> Result<Reply> {
        let mut gone = None;
        loop {
            let reply = self.client.apply(&Command::Admit { of, runner, gone }).await;
            match reply {
                Ok(Reply::Busy(other)) if gone.is_none() && self.is_gone(other) => {
                    gone = Some(other);
                }
                Ok(reply) => return Ok(reply),
                Err(error) => {
                    // The group may have admitted the runner although the call failed.
                    self.give_up(of, runner);
                    return Err(error);
                }
            }
        }
    }

    /// Reports that a runner no longer handles a request, without waiting for the reply. If the
    /// report is lost, other processes take over the request after the limit.
    pub(super) fn give_up(&self, of: Request, runner: Runner) {
        let once = self.clone();
        rt::spawn(async move { once.finish(of, runner, None).await });
    }

    /// Stores the answer of a runner, or that there is none to store. Returns whether the answer
    /// was accepted.
    pub(super) async fn finish(
        &self,
        of: Request,
        runner: Runner,
        answer: Option<Answer>,
    ) -> Result<bool> {
        let finishing = self.client.apply(&Command::Finish { of, runner, answer });
        match Source::Framework.scope(finishing).await? {
            Reply::Finished(counts) => Ok(counts),
            reply => Err(unexpected_answer(&reply)),
        }
    }

    /// Tells whether a runner must have ended by now, unless its process was suspended. It had
    /// already started when this process first received its id, and it measures its limit from
    /// before its start. So clocks need not show the same time, only run at the same speed.
    fn is_gone(&self, runner: Runner) -> bool {
        let mut watched = lock(&self.watched);
        let now = Instant::now();
        if let Some(since) = watched.get(&runner) {
            let gone = now.duration_since(*since) > self.limit;
            if gone {
                watched.remove(&runner);
            }
            return gone;
        }
        if watched.len() >= WATCHED_MAX {
            // At worst, a request has to wait for the whole limit again.
            watched.retain(|_, since| now.duration_since(*since) <= self.limit.saturating_mul(2));
        }
        if watched.len() < WATCHED_MAX {
            watched.insert(runner, now);
        }
        false
    }
}

/// Returns the error for an answer that does not belong to the question.
fn unexpected_answer(reply: &Reply) -> Error {
    Error::new(Code::Undecodable, format!("the group sent an unexpected answer: {reply:?}"))
}

impl<S, B> Transform<S, ServiceRequest> for Once
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = ActixError> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<BoxBody>;
    type Error = ActixError;
    type Transform = OnceService<S>;
    type InitError = ();
    type Future = Ready<Result<OnceService<S>, ()>>;

    fn new_transform(&self, service: S) -> Self::Future {
        ready(Ok(OnceService { service: Rc::new(service), once: self.clone() }))
    }
}
