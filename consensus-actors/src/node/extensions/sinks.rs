//! The program's handlers of messages.

use std::{rc::Rc, time::Duration};

use consensus_core::{
    WallTime,
    effects::{Item, Sink},
};
use serde::de::DeserializeOwned;
use tokio::{sync::mpsc, time::timeout};

use crate::{
    base::{
        error::{Error, Result},
        runtime::{LocalFuture, spawn_users},
        simulation::as_program,
    },
    group::{calls::encoding::decode, delivery::item_id},
    node::Node,
};

/// After this time a call of a handler is cancelled, and counts as failed.
const CALL_TIME_LIMIT: Duration = Duration::from_secs(60);

/// A message to a sink.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Message<M> {
    /// The id, which is unique, also among clusters, and the same in each repeat.
    pub id: String,
    /// The key of the sending state; empty outside of families.
    pub key: String,
    /// The time of the command that has sent it.
    pub time: WallTime,
    /// What the command has sent.
    pub value: M,
}

type Handler = Box<dyn Fn(String, Item) -> LocalFuture<Result>>;

impl Node {
    /// Adds the handler of a sink: `node.sink(MAIL, async |mail| post(&mail.id, &mail.value).await)`.
    ///
    /// The leader of the sending group calls it for each message at least once, in order for each
    /// sending key. After an error, a panic or a minute without a result, the call is repeated. The
    /// handler has a thread of its own, on which calls for different keys run concurrently.
    ///
    /// # Errors
    /// [`Code::Config`](crate::Code::Config) if the node has a sink of this name.
    pub fn sink<M: DeserializeOwned>(
        &self,
        sink: Sink<M>,
        handler: impl AsyncFn(Message<M>) -> Result + Send + 'static,
    ) -> Result {
        let erase = || -> Handler {
            let handler = Rc::new(handler);
            Box::new(move |id, item| {
                let handler = Rc::clone(&handler);
                Box::pin(async move {
                    let key = item.key_text().into_owned();
                    let value = decode(item.value())?;
                    handler(Message { id, key, time: item.time(), value }).await
                })
            })
        };
        self.start_sink(sink.name(), Box::new(erase))
    }

    fn start_sink(&self, name: &str, handler: Box<dyn FnOnce() -> Handler + Send>) -> Result {
        let (sender, mut messages) = mpsc::unbounded_channel();
        self.shared.groups.add_sink(name, sender)?;
        let run = || -> LocalFuture<()> {
            Box::pin(async move {
                let handler = handler();
                while let Some((from, item, answer)) = messages.recv().await {
                    let handling = as_program("sink", handler(item_id(from, &item), item));
                    let handled = timeout(CALL_TIME_LIMIT, handling);
                    spawn_users(async {
                        _ = answer.send(handled.await.map_err(Error::application).flatten())
                    });
                }
            })
        };
        Ok(self.shared.surroundings.platform.run_on_own_thread("consensus-sink", Box::new(run))?)
    }
}
