//! Sessions, which give a caller causal order across the keys of a family.

use std::{fmt, ops::Deref, sync::Arc};

use consensus_core::eventual::SessionToken;

use super::{KeyedState, family::Family};
use crate::group::calls::session::Past;

/// A [`Family`] whose calls keep causal order. Use one for each user or task.
///
/// A call in a session sees the session's earlier writes, everything that its earlier calls have
/// seen, and the causes of all that. This holds across keys, deletes, scans and lookups.
///
/// ```
/// # use consensus_actors::{eventual::*, prelude::*, Family};
/// # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
/// # #[replica(protocol = eventual, keyed = String)]
/// # struct Post { text: LastWrite<String> }
/// # #[replicated]
/// # impl Post {
/// #     #[command]
/// #     fn write(&mut self, text: String, cx: &mut Cx) { self.text.set(cx, text); }
/// #     #[query]
/// #     fn text(&self) -> Option<String> { self.text.get().cloned() }
/// # }
/// # fn main() {}
/// async fn answer(posts: Family<Post>) -> consensus_actors::Result {
///     let session = posts.session();
///     if session.at("question").text().await?.is_some() {
///         // Any session that sees this answer also sees the question.
///         session.at("answer").write("Yes.").await?;
///     }
///     Ok(())
/// }
/// ```
///
/// If the called node lacks the session's past and cannot fetch it, a call fails with
/// [`Code::Behind`](crate::Code::Behind). The session stays usable.
///
/// Clones belong to the same session, and may make calls at the same time.
pub struct Session<S: KeyedState> {
    family: Family<S>,
    past: Arc<Past>,
}

impl<S: KeyedState> Family<S> {
    /// Begins a [`Session`] that has no past yet.
    pub fn session(&self) -> Session<S> {
        self.session_after(SessionToken::default())
    }

    /// Continues a [`Session`] from its [token](Session::token), for example on another node.
    pub fn session_after(&self, token: SessionToken) -> Session<S> {
        let past = Past::new(Some(Arc::new(token)));
        let groups = self.groups().iter().map(|group| group.in_session(&past));
        Session { family: Self::of_groups(groups.collect()), past }
    }
}

impl<S: KeyedState> Session<S> {
    /// Returns the token of the session's past.
    pub fn token(&self) -> SessionToken {
        self.past.token().map(Arc::unwrap_or_clone).unwrap_or_default()
    }
}

impl<S: KeyedState> Deref for Session<S> {
    type Target = Family<S>;

    fn deref(&self) -> &Family<S> {
        &self.family
    }
}

impl<S: KeyedState> Clone for Session<S> {
    fn clone(&self) -> Self {
        Self { family: self.family.clone(), past: Arc::clone(&self.past) }
    }
}

impl<S: KeyedState> fmt::Debug for Session<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("token", &self.token()).finish_non_exhaustive()
    }
}
