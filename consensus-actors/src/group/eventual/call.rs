//! Calls with a level, and their session tokens.

use std::{future::IntoFuture, pin::Pin, sync::Arc};

use consensus_core::eventual::{Level, SessionToken};
use serde::de::DeserializeOwned;

use crate::{
    base::{
        duration::IntoDuration,
        error::{Error, Result},
    },
    group::calls::{
        call::{Call, Calling, Changes, Reads, Writes},
        encoding::decode,
    },
};

impl<R, K: Changes> Call<R, K> {
    /// Sets how many replicas of an eventual group have the command's change on disk when the call
    /// returns. The default is [`Level::One`].
    ///
    /// A protocol with a log always writes to a quorum, and refuses [`Level::All`].
    pub fn write(self, level: Level) -> LevelCall<R, K> {
        LevelCall(self.with_eventual(|options| options.level = Some(level)))
    }
}

impl<R> Call<R, Reads> {
    /// Sets how many replicas of an eventual group the query asks and merges. The default is
    /// [`Level::One`].
    ///
    /// A protocol with a log answers at the level that the query declares, or after the session
    /// token. It refuses [`Level::All`].
    pub fn read(self, level: Level) -> LevelCall<R, Reads> {
        LevelCall(self.with_eventual(|options| options.level = Some(level)))
    }
}

/// A call with a [`Level`] that has not been sent. `.await` sends it.
#[must_use = "a call does nothing until it is awaited"]
#[derive(Debug)]
pub struct LevelCall<R, K = Writes>(Call<R, K>);

impl<R, K> LevelCall<R, K> {
    /// Sets the time that the call may take, as [`Call::deadline`] does.
    pub fn deadline(self, deadline: impl IntoDuration) -> Self {
        Self(self.0.deadline(deadline))
    }

    /// Runs the call on a state with all changes that the token's call made or saw, and their
    /// causes. The called node fetches them if it lacks them. A
    /// [`Session`](crate::eventual::Session) passes the tokens for you.
    ///
    /// The token of another eventual group is refused, with
    /// [`Code::ForeignToken`](crate::Code::ForeignToken). If the changes do not arrive in time, the
    /// call fails with [`Code::Behind`](crate::Code::Behind).
    pub fn after(self, token: SessionToken) -> Self {
        Self(self.0.with_eventual(|options| options.after = Some(Arc::new(token))))
    }

    /// Requests a session token with the reply. It includes the token that the call came
    /// [`after`](Self::after), so a caller keeps only the last token of each family.
    pub fn token(self) -> WithSessionToken<R, K> {
        WithSessionToken(self.0)
    }
}

impl<R, K: Changes> LevelCall<R, K> {
    /// Sets an idempotency key. A node that has the record of the first attempt returns its reply.
    /// A node that was cut off runs the command again; counters then count it once after the cut.
    pub fn key(self, key: impl AsRef<str>) -> Self {
        Self(self.0.key(key))
    }
}

impl<R: DeserializeOwned + Send + 'static, K: 'static> IntoFuture for LevelCall<R, K> {
    type Output = Result<R>;
    type IntoFuture = Calling<R, K>;

    fn into_future(self) -> Calling<R, K> {
        self.0.into_future()
    }
}

/// A call that also returns a session token. `.await` sends it.
#[must_use = "a call does nothing until it is awaited"]
#[derive(Debug)]
pub struct WithSessionToken<R, K = Writes>(Call<R, K>);

impl<R: DeserializeOwned + Send + 'static, K: 'static> IntoFuture for WithSessionToken<R, K> {
    type Output = Result<(R, SessionToken)>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let answer = self.0.answer_with_token().await?;
            let token = answer.session_token().ok_or_else(Error::without_token)?;
            Ok((decode(&answer.reply)?, Arc::unwrap_or_clone(token)))
        })
    }
}
