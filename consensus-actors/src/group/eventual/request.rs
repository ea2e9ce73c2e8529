//! Converts a caller's options to the request of a group, and the group's result to an answer.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    CommitToken, GroupId, ReadLevel,
    client::Ask,
    effects::{EffectCommand, EffectQuery},
    eventual::{Action, Answered, Failure, Level, Request, SessionToken},
    read_state,
};

use crate::{
    base::error::{Code, Error, Result},
    group::calls::{
        call::{Answer, check_token},
        pending_call::PendingCall,
    },
};

/// The options of a call that concern eventual groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventualOptions {
    pub(crate) level: Option<Level>,
    pub(crate) after: Option<Arc<SessionToken>>,
    pub(crate) is_delete: bool,
    /// For the query of a watch: the hash of the reply that its caller has already.
    pub(crate) known_reply: Option<u64>,
    /// Whether the caller has chosen `linearizable`, `lease` or `stale`.
    pub(crate) has_read_level: bool,
}

impl EventualOptions {
    /// Checks a call to a group with a log, and gives a query the level of its session token.
    #[inline(always)]
    pub(crate) fn apply_to_log(
        &self,
        ask: &mut Ask,
        after: Option<CommitToken>,
        group: GroupId,
        name: &str,
    ) -> Result {
        if self.level == Some(Level::All) {
            let message = format!(
                "the level all is for groups under `protocol = eventual`, but {name:?} has a \
                 protocol with a log"
            );
            return Err(Error::new(Code::WrongProtocol, message));
        }
        if self.is_delete
            && let Ask::Command(command) | Ask::Keyed { command, .. } = ask
        {
            *command = EffectCommand::deletion(command).to_request();
        }
        check_token(after, group, name)?;
        let has_past = |token: &&SessionToken| **token != SessionToken::default();
        let Some(session) = self.after.as_deref().filter(has_past) else { return Ok(()) };
        let token = session.commit_token().ok_or_else(foreign_token)?;
        let Ask::Query { level, .. } = ask else { return Ok(()) };
        let has_own_level =
            self.has_read_level || after.is_some() || self.level == Some(Level::Quorum);
        if token.group() == group && !has_own_level {
            *level = ReadLevel::After { index: token.index() };
        } else if *level != ReadLevel::Lease {
            // The query then sees the token's past, wherever that is.
            *level = ReadLevel::Linearizable;
        }
        Ok(())
    }
}

pub(crate) fn foreign_token() -> Error {
    let message = "the token is not a session token of this family, or an earlier release has made \
                   it for another key; pass the token of an answer from the same family";
    Error::new(Code::ForeignToken, message)
}

/// An eventual group, as its callers address it.
#[derive(Clone, Debug)]
pub(crate) struct Addressee {
    pub(crate) id: GroupId,
    pub(crate) name: Arc<str>,
    /// Whether each operation begins with the key of its state.
    pub(crate) has_keys: bool,
    /// The deadline of calls that have none of their own.
    pub(crate) deadline: Duration,
}

impl Addressee {
    /// Returns the request for a call.
    pub(crate) fn request(&self, call: &PendingCall) -> Result<Request> {
        let name = &self.name;
        let options = &call.eventual;
        if call.after.is_some() {
            return Err(foreign_token());
        }
        let (operation, idempotency_key) = match &call.ask {
            Ask::Query { level, .. } if options.has_read_level => {
                let message = format!(
                    "{name:?} is eventually consistent, so a read cannot be {level}; read at the \
                     level one, quorum or all"
                );
                return Err(Error::new(Code::WrongProtocol, message));
            }
            Ask::Command(operation) | Ask::Query { query: operation, .. } => (operation, None),
            Ask::Keyed { key, command } => (command, Some(key.clone())),
            Ask::Admin(_) => {
                let message = format!("{name:?} is eventually consistent, and needs no leader");
                return Err(Error::new(Code::WrongProtocol, message));
            }
        };
        let (key, operation) = self.split_key(operation)?;
        let action = match call.ask {
            Ask::Query { .. } => Action::Query(operation),
            _ if options.is_delete => Action::Delete,
            _ => Action::Command(operation),
        };
        let context = |token: &SessionToken| token.context_for(self.id, &key).cloned();
        let after = options.after.as_deref().map(|token| context(token).ok_or_else(foreign_token));
        let request = Request {
            after: after.transpose()?,
            key,
            action,
            level: options.level.unwrap_or(Level::One),
            idempotency_key,
            timeout: call.deadline.unwrap_or(self.deadline),
        };
        Ok(match options.known_reply {
            Some(hash) => request.unless_reply_is(hash),
            None => request,
        })
    }

    /// Splits the key from the operation that follows it.
    fn split_key(&self, operation: &Bytes) -> Result<(String, Bytes)> {
        let has_no_key = EffectQuery::in_request(operation)
            .is_some_and(|query| query.lists_keys() || query == EffectQuery::Export);
        if !has_no_key && consensus_core::replica::GroupCommand::is_encoded_in(operation) {
            let message = format!(
                "{:?} is eventually consistent, so it has no events, timers, messages or transactions",
                self.name
            );
            return Err(Error::new(Code::WrongProtocol, message));
        }
        if !self.has_keys || has_no_key {
            return Ok((String::new(), operation.clone()));
        }
        let mut rest = operation.strip_prefix(&[0x92]).unwrap_or_default();
        let key = read_state::<String>(&mut rest);
        let key = key.map_err(|_| Error::invalid("the call has no key"))?;
        Ok((key, operation.slice(operation.len() - rest.len()..)))
    }

    /// Returns the answer for the caller of a request to the state of `key`.
    pub(crate) fn answer(&self, key: &str, result: Result<Answered, Failure>) -> Result<Answer> {
        let Answered { reply, context } = result.map_err(|failure| self.error(&failure))?;
        let session = Some(Arc::new(SessionToken::new(self.id, key, context)));
        Ok(Answer { reply, token: None, session })
    }

    fn error(&self, failure: &Failure) -> Error {
        let code = match failure {
            Failure::TooFewStored { .. } | Failure::TooFewAnswered { .. } => Code::TooFewReplicas,
            Failure::Behind => Code::Behind,
            Failure::NoReplica => Code::NoPart,
            Failure::Busy(_) | Failure::TooManyKeys(_) => Code::Busy,
            Failure::StorageFull => Code::StorageFull,
            Failure::Replaced { .. } => Code::FieldReplaced,
            Failure::Unreadable { .. } => Code::Undecodable,
            Failure::TooLarge(_) => Code::TooLarge,
            Failure::Invalid(_) => Code::InvalidArgument,
            Failure::NotYet(_) => Code::NotYet,
            Failure::Panicked => Code::Panicked,
            Failure::KeyReused => Code::KeyReused,
            Failure::ReplyDropped => Code::AlreadyAnswered,
            Failure::Forbidden => Code::Forbidden,
            Failure::Harmful => Code::Quarantined,
        };
        Error::new(code, format!("{:?}: {failure}", self.name)).having(failure.outcome())
    }
}
