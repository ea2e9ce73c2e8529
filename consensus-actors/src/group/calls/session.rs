//! Passes a session token from each answer to the next call.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use consensus_core::{eventual::SessionToken, replica::GroupCommand};

use super::{
    call::Answer,
    encoding::operation,
    pending_call::{CallSink, HostedGroupInfo, PendingCall, RemoteGroup},
    router::Router,
};
use crate::{base::sync::lock, group::eventual::request::foreign_token};

/// What a session has written and seen.
#[derive(Debug, Default)]
pub(crate) struct Past {
    token: Mutex<Option<Arc<SessionToken>>>,
    /// Whether calls are sent with the token. An HTTP request outside a session only collects one.
    is_required: bool,
    /// Whether the session has used groups with a log in a way that returns no token, such as a
    /// transaction. Its queries are then linearizable.
    is_untracked: AtomicBool,
}

impl Past {
    pub(crate) fn new(token: Option<Arc<SessionToken>>) -> Arc<Self> {
        Arc::new(Self { is_required: token.is_some(), token: Mutex::new(token), ..Self::default() })
    }

    /// Returns the token that the next call must be sent with, if any.
    pub(crate) fn required_token(&self) -> Option<Arc<SessionToken>> {
        self.token().filter(|_| self.is_required)
    }

    pub(crate) fn token(&self) -> Option<Arc<SessionToken>> {
        if self.is_untracked.load(SeqCst) {
            return Some(Arc::new(SessionToken::of_several_logs()));
        }
        lock(&self.token).clone()
    }

    /// Adds the token of an answer that has not come through [`Self::attach`].
    pub(crate) fn add_token(&self, answered: Option<Arc<SessionToken>>) {
        self.advance(None, answered);
    }

    /// Moves the session on to the token `answered`, of a call that had the token `sent_with`.
    fn advance(&self, sent_with: Option<&Arc<SessionToken>>, answered: Option<Arc<SessionToken>>) {
        // Without a token, the call may have seen anything. This one makes queries linearizable.
        let answered = answered.unwrap_or_else(|| Arc::new(SessionToken::of_several_logs()));
        let mut token = lock(&self.token);
        let next = match (&*token, sent_with) {
            (None, _) => answered,
            // An answer covers the token of its call, and the session has learned nothing since.
            (Some(present), Some(sent_with)) if Arc::ptr_eq(present, sent_with) => answered,
            // The session knows of other calls too, so it needs the past of both tokens.
            (Some(present), _) => match present.merge(&answered) {
                Some(merged) => Arc::new(merged),
                // They are of different families, and a session can follow only one.
                None => answered,
            },
        };
        *token = Some(next);
    }

    /// Returns a receiver that makes the calls to `group` in this session.
    pub(crate) fn attach(self: &Arc<Self>, group: Arc<dyn CallSink>) -> Arc<dyn CallSink> {
        Arc::new(SessionSink { group, past: Arc::clone(self) })
    }
}

/// A call's place in a session, where its answer is noted.
pub(super) struct SessionCall {
    past: Arc<Past>,
    /// The session's token when the call was sent.
    sent_with: Option<Arc<SessionToken>>,
    /// The call's place in a session that was begun from this one.
    inner: Option<Box<Self>>,
}

impl SessionCall {
    pub(super) fn on_answer(&self, answer: &Answer) {
        if let Some(inner) = &self.inner {
            inner.on_answer(answer);
        }
        self.past.advance(self.sent_with.as_ref(), answer.session_token());
    }
}

/// Makes the calls to one group in a session.
struct SessionSink {
    group: Arc<dyn CallSink>,
    past: Arc<Past>,
}

impl SessionSink {
    /// Returns the group to a caller that will use it without this sink, and so makes the session's
    /// queries linearizable from now on.
    ///
    /// Under a protocol with a log, transactions, streams, scans and lookups all do that. The
    /// session then cannot know what they have seen. An eventual group gets all its calls through
    /// the sink.
    fn stop_tracking(&self) -> &dyn CallSink {
        if !self.group.is_eventual() {
            self.past.is_untracked.store(true, SeqCst);
        }
        &*self.group
    }
}

impl CallSink for SessionSink {
    fn accept(self: Arc<Self>, mut call: PendingCall) {
        // The framework's own requests to a log rely on the levels that they have chosen.
        if !self.is_eventual() && GroupCommand::is_encoded_in(operation(&call.ask)) {
            self.stop_tracking();
            return Arc::clone(&self.group).accept(call);
        }
        let sent_with = self.past.required_token();
        // The caller may have given a token of its own. The answer must then respect both.
        call.eventual.after = match (&sent_with, call.eventual.after.take()) {
            (Some(of_session), Some(of_call)) => match of_session.merge(&of_call) {
                Some(merged) => Some(Arc::new(merged)),
                None => return call.refuse(foreign_token()),
            },
            (Some(of_session), None) => Some(Arc::clone(of_session)),
            (None, of_call) => of_call,
        };
        let past = Arc::clone(&self.past);
        let inner = call.answer.session.take();
        call.answer.session = Some(Box::new(SessionCall { past, sent_with, inner }));
        Arc::clone(&self.group).accept(call);
    }

    fn name(&self) -> &str {
        self.group.name()
    }

    fn is_eventual(&self) -> bool {
        self.group.is_eventual()
    }

    fn table(&self) -> Option<&'static str> {
        self.group.table()
    }

    fn group(&self) -> Option<&HostedGroupInfo> {
        self.stop_tracking().group()
    }

    fn router(&self) -> Option<Arc<Router>> {
        self.stop_tracking().router()
    }

    fn remote(&self) -> Option<&RemoteGroup> {
        self.stop_tracking().remote()
    }
}
