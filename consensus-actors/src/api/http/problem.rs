//! Errors as problem details (RFC 9457).

use actix_web::{HttpResponse, ResponseError, http::StatusCode};
use consensus_core::Outcome;

use crate::{
    answers::Problem,
    base::error::{Code, Error},
};

tokio::task_local! {
    static PROGRAM_ROUTE: ProgramRoute;
}

/// What the errors of one of the program's own routes depend on.
#[derive(Clone, Copy, Default)]
pub(super) struct ProgramRoute {
    /// Whether the handler may have changed something before its error, by any means.
    pub(super) may_have_effects: bool,
    pub(super) is_public: bool,
}

impl ProgramRoute {
    /// Runs the program's middleware and handler. The rules of this route apply to each error that
    /// they turn into a response.
    pub(super) fn scope<F: Future>(self, handling: F) -> impl Future<Output = F::Output> {
        PROGRAM_ROUTE.scope(self, handling)
    }

    pub(super) fn current() -> Self {
        PROGRAM_ROUTE.try_get().unwrap_or_default()
    }

    /// Returns the text of an error for the caller. The framework's texts name groups, nodes and
    /// databases, so for the public they go to the log instead.
    pub(super) fn detail(self, error: &Error) -> &str {
        if !self.is_public || error.is_for_public() {
            return error.message();
        }
        // Refusals under overload come in floods, and have their own metrics.
        if error.code() == Code::Busy {
            tracing::debug!(?error, "a public request has failed");
        } else {
            tracing::info!(?error, "a public request has failed");
        }
        "the request has failed; the log of the service has the details"
    }
}

impl Error {
    /// Returns the outcome of the request that fails with this error.
    fn outcome_of_request(&self) -> Outcome {
        let is_known = self.is_outcome_stated() || !ProgramRoute::current().may_have_effects;
        if is_known { self.outcome() } else { Outcome::Unknown }
    }

    /// Returns the status that follows from the code and the outcome.
    fn default_status(&self) -> StatusCode {
        match self.code() {
            Code::UnknownGroup
            | Code::UnknownOperation
            | Code::UnknownPath
            | Code::UnknownRun
            | Code::UnknownSaga
            | Code::UnknownTransaction
            | Code::Undecided => StatusCode::NOT_FOUND,
            Code::CursorTooOld | Code::MomentEnded => StatusCode::GONE,
            Code::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Code::WrongProtocol
            | Code::ForeignToken
            | Code::InvalidArgument
            | Code::MalformedBody
            | Code::InvalidKey => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::ForeignOrigin | Code::Forbidden => StatusCode::FORBIDDEN,
            Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Code::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
            Code::AlreadyAnswered | Code::NoLeases | Code::TransferUnderWay | Code::NotYet => {
                StatusCode::CONFLICT
            }
            Code::NotAMember => StatusCode::NOT_FOUND,
            Code::Refused
            | Code::KeyHeld
            | Code::Fenced
            | Code::OrderRefused
            | Code::ChangeUnderWay
            | Code::CatchingUp
            | Code::NoMajority
            | Code::IdUsed
            | Code::BadChange
            | Code::CannotJoin => StatusCode::CONFLICT,
            Code::NotAVoter => StatusCode::UNPROCESSABLE_ENTITY,
            Code::Backup | Code::NoSuccessor | Code::TransferAborted | Code::GroupStopped => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Code::Busy | Code::TooManyClients => StatusCode::TOO_MANY_REQUESTS,
            Code::StorageFull => StatusCode::INSUFFICIENT_STORAGE,
            Code::NoLeader
            | Code::Locked
            | Code::Moved
            | Code::Conflict
            | Code::Deadline
            | Code::TooStale
            | Code::Behind
            | Code::TooFewReplicas
            | Code::SessionExpired
            | Code::Stopping
            | Code::Starting
            | Code::NoPart => match self.outcome_of_request() {
                Outcome::NotApplied => StatusCode::SERVICE_UNAVAILABLE,
                Outcome::Applied | Outcome::Unknown => StatusCode::GATEWAY_TIMEOUT,
            },
            Code::Panicked
            | Code::Quarantined
            | Code::FieldReplaced
            | Code::SnapshotFailed
            | Code::Undecodable
            | Code::Unreachable
            | Code::OtherVersion
            | Code::OtherType
            | Code::OtherCluster
            | Code::OtherNode
            | Code::DirectoryInUse
            | Code::AddressInUse
            | Code::Config
            | Code::JournalCorrupt
            | Code::NotLoopback
            | Code::GroupExists
            | Code::Disk
            | Code::Application => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl ResponseError for Error {
    fn status_code(&self) -> StatusCode {
        self.chosen_status().unwrap_or_else(|| self.default_status())
    }

    fn error_response(&self) -> HttpResponse {
        let status = self.status_code();
        let mut response = HttpResponse::build(status);
        let will_pass =
            matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS);
        if will_pass && self.outcome_of_request() == self.outcome() {
            response.insert_header(("Retry-After", "1"));
        }
        if status == StatusCode::UNAUTHORIZED {
            response.insert_header(("WWW-Authenticate", "Bearer"));
        }
        response.content_type("application/problem+json").body(document(self, status))
    }
}

/// Returns the body of the answer with an error.
pub(super) fn document(error: &Error, status: StatusCode) -> String {
    let problem = Problem {
        r#type: "about:blank".into(),
        title: status.canonical_reason().unwrap_or_default().into(),
        status: status.as_u16(),
        code: error.code().as_str().into(),
        outcome: Some(error.outcome_of_request()),
        detail: ProgramRoute::current().detail(error).into(),
        call: error.refused_call().map(|call| call + 1),
        reply: error.refusal_json(),
    };
    serde_json::to_string(&problem).expect("it has plain values")
}
