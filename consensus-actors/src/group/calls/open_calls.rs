//! Lets another thread end the calls of a replica that hangs, at their deadlines.

use std::{
    mem,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use consensus_core::Time;
use tokio::sync::oneshot;

use super::{call::Answer, pending_call::PendingCall};
use crate::base::{
    error::{Error, Result},
    sync::lock,
};

/// Carries one answer to a caller.
pub(crate) enum Channel {
    Direct(oneshot::Sender<Result<Answer>>),
    Shared(Arc<SharedChannel>),
}

/// The replica or its watchdog takes the channel out to answer, so a caller gets only one answer.
type SharedChannel = Mutex<Option<Channel>>;

impl Channel {
    #[inline]
    pub(super) fn send(self, result: Result<Answer>) {
        match self {
            Self::Direct(sender) => drop(sender.send(result)),
            Self::Shared(shared) => send_if_first(&shared, result),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Direct(sender) => sender.is_closed(),
            Self::Shared(shared) => lock(shared).as_ref().is_none_or(Self::is_closed),
        }
    }
}

#[inline(never)]
fn send_if_first(shared: &SharedChannel, result: Result<Answer>) {
    if let Some(channel) = lock(shared).take() {
        channel.send(result);
    }
}

/// The deadlines and channels of the calls that a replica has taken. Some have ended since.
#[derive(Default)]
pub(crate) struct OpenCalls(Mutex<Vec<(Time, Weak<SharedChannel>)>>);

impl OpenCalls {
    pub(crate) fn add(&self, now: Time, default_deadline: Duration, calls: &mut [PendingCall]) {
        let mut open = lock(&self.0);
        if open.len() + calls.len() > open.capacity() {
            open.retain(|(_, channel)| channel.strong_count() > 0);
            // With this room, the next search for ended calls is not due at once.
            let room = open.len() + calls.len();
            open.reserve(room);
        }
        for call in calls {
            let shared = Arc::new(SharedChannel::default());
            let own = mem::replace(&mut call.answer.channel, Channel::Shared(Arc::clone(&shared)));
            *lock(&shared) = Some(own);
            open.push((now + call.deadline.unwrap_or(default_deadline), Arc::downgrade(&shared)));
        }
    }

    pub(crate) fn fail_overdue(&self, now: Time, error: &Error) {
        for (_, channel) in lock(&self.0).extract_if(.., |(deadline, _)| now >= *deadline) {
            if let Some(channel) = channel.upgrade() {
                send_if_first(&channel, Err(error.clone()));
            }
        }
    }
}
