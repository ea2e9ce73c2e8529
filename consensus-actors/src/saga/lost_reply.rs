//! Recognizes the errors after which a step may have taken effect.
//!
//! A rejected step is not compensated. So a broken connection must not count as a rejection, even
//! if it was never opened: an earlier attempt may have reached the service.

use std::{
    any::Any,
    error::Error as StdError,
    io::{self, ErrorKind},
    iter::successors,
};

use tokio::time::error::Elapsed;

use crate::base::error::Error;

type AnyError = dyn StdError + 'static;

/// How many sources of an error are examined. A faulty error type may be its own source.
const SOURCES_MAX: usize = 32;

/// Returns the error if it says that the service's reply is missing.
pub(super) fn as_lost_reply(error: &dyn Any) -> Option<&AnyError> {
    let error = as_error(error)?;
    let mut sources = successors(Some(error), |&error| source_of(error)).take(SOURCES_MAX);
    sources.any(is_lost_reply).then_some(error)
}

/// A step's error type need not implement `Error`, so only known types can be examined.
fn as_error(error: &dyn Any) -> Option<&AnyError> {
    if let Some(boxed) = error.downcast_ref::<Box<dyn StdError + Send + Sync>>() {
        return Some(&**boxed);
    }
    if let Some(boxed) = error.downcast_ref::<Box<AnyError>>() {
        return Some(&**boxed);
    }
    #[cfg(feature = "postgres")]
    if let Some(error) = downcast::<tokio_postgres::Error>(error) {
        return Some(error);
    }
    downcast::<Error>(error)
        .or_else(|| downcast::<io::Error>(error))
        .or_else(|| downcast::<Elapsed>(error))
        .or_else(|| downcast::<ureq::Error>(error))
}

fn downcast<E: StdError + 'static>(error: &dyn Any) -> Option<&AnyError> {
    Some(error.downcast_ref::<E>()?)
}

fn source_of(error: &AnyError) -> Option<&AnyError> {
    match error.downcast_ref::<io::Error>() {
        // Its method `source` skips the error that it wraps.
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

fn is_lost_reply(error: &AnyError) -> bool {
    #[cfg(feature = "postgres")]
    if error.downcast_ref().is_some_and(tokio_postgres::Error::is_closed) {
        return true;
    }
    if let Some(error) = error.downcast_ref::<ureq::Error>() {
        use ureq::Error::{ConnectionFailed, HostNotFound, Io, StatusCode, Timeout};
        return matches!(
            error,
            ConnectionFailed | HostNotFound | Io(_) | StatusCode(500..) | Timeout(_)
        );
    }
    error.is::<Error>()
        || error.is::<Elapsed>()
        || error.downcast_ref().is_some_and(is_network_failure)
}

fn is_network_failure(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::BrokenPipe
            | ErrorKind::ConnectionAborted
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkDown
            | ErrorKind::NetworkUnreachable
            | ErrorKind::NotConnected
            | ErrorKind::TimedOut
            | ErrorKind::UnexpectedEof
            | ErrorKind::WouldBlock
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::error::Code, saga::StepOutcome};

    fn is_retried<E: 'static>(error: E) -> bool {
        matches!(StepOutcome::<(), E>::from(Err::<(), E>(error)), StepOutcome::Unknown)
    }

    // Goal: a step whose reply is lost is retried, however the error is wrapped. A refusal is not.
    #[test]
    fn lost_reply_is_no_rejection() {
        let reset = || io::Error::from(ErrorKind::ConnectionReset);
        assert!(is_retried(reset()));
        assert!(is_retried(io::Error::other(reset())));
        assert!(is_retried(Box::<dyn StdError + Send + Sync>::from(reset())));
        assert!(is_retried(Box::<AnyError>::from(Error::new(Code::Deadline, "too late"))));
        assert!(is_retried(ureq::Error::Io(reset())));
        assert!(is_retried(ureq::Error::StatusCode(504)));

        assert!(!is_retried("sold out"));
        assert!(!is_retried(io::Error::other("sold out")));
        assert!(!is_retried(Box::<AnyError>::from("sold out")));
        assert!(!is_retried(ureq::Error::StatusCode(402)));
    }
}
