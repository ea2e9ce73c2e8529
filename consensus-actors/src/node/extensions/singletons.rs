//! Tasks that run on the leader of a group, with fencing tokens.

use std::{rc::Rc, sync::Arc, time::Duration};

use consensus_core::{
    Index, NodeId, ReadLevel, StateMachine,
    effects::{EffectCommand, EffectQuery, NAME_BYTES_MAX},
};
use tokio::time::{sleep, timeout};

use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::{LocalFuture, spawn_users},
        simulation,
    },
    group::calls::{
        call::{Call, ReadConsistency},
        fence::{Fence, FencingToken},
        pending_call::{CallSink, HostedGroupInfo},
    },
    node::Node,
    replicated::{TypedClient, client::Client},
};

/// How often a node checks whether it must start or cancel a task.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The pause before a task that has ended starts again.
pub(crate) const RESTART_AFTER: Duration = Duration::from_secs(1);

type Task = Box<dyn Fn(Arc<Fence>) -> LocalFuture<Result>>;

impl Node {
    /// Runs `task` while this node leads the group of `client`. Call it once on every node.
    ///
    /// The task is cancelled when the node stops leading. If it ends, fails or panics, it starts
    /// again after a second. The task has a thread of its own.
    ///
    /// A paused node may still run its task when the next has begun. Its commands and transactions
    /// then fail with [`Code::Fenced`].
    ///
    /// # Errors
    /// [`Code::Config`] unless `client` comes from [`Node::host`], under a protocol with a log.
    pub fn singleton<S: StateMachine, C>(
        &self,
        client: &C,
        name: &str,
        task: impl AsyncFn(C, FencingToken) -> Result + Send + 'static,
    ) -> Result
    where
        C: TypedClient<S> + From<Client<S>> + 'static,
    {
        let sink = C::untyped(client).sink();
        let client = C::untyped(client).clone();
        let erase = || -> Task {
            let task = Rc::new(task);
            Box::new(move |fence: Arc<Fence>| {
                let task = Rc::clone(&task);
                let token = fence.token.clone();
                // The client has the fence too, because the task may pass it to another task.
                let client = C::from(client.with_sink(Arc::clone(&fence) as _));
                Box::pin(fence.scope(async move { task(client, token).await }))
            })
        };
        self.start_singleton(sink, name, Box::new(erase))
    }

    fn start_singleton(
        &self,
        sink: Arc<dyn CallSink>,
        name: &str,
        task: Box<dyn FnOnce() -> Task + Send>,
    ) -> Result {
        let Some(group) = sink.group().filter(|group| !group.has_keys).cloned() else {
            let message =
                "a singleton needs the client that `node.host` returns for a group with a log";
            return Err(Error::new(Code::Config, message));
        };
        if name.len() > NAME_BYTES_MAX || !group.status.add_singleton(name) {
            let message = format!(
                "the singleton {name:?} needs a name of its own, of at most {NAME_BYTES_MAX} bytes"
            );
            return Err(Error::new(Code::Config, message));
        }
        let singleton = Singleton { node: self.shared.id, sink, group, name: name.to_owned() };
        let run = || -> LocalFuture<()> { Box::pin(singleton.run(task())) };
        Ok(self
            .shared
            .surroundings
            .platform
            .run_on_own_thread("consensus-singleton", Box::new(run))?)
    }
}

struct Singleton {
    node: NodeId,
    sink: Arc<dyn CallSink>,
    group: HostedGroupInfo,
    name: String,
}

impl Singleton {
    async fn run(self, task: Task) {
        while !self.group.status.feed.is_closed() {
            if self.leads() && matches!(self.latest_token().await, Ok(Some(_))) {
                if let Err(error) = self.run_once(&task).await {
                    tracing::warn!(group = %self.group.name, name = self.name, ?error, "a singleton has failed");
                }
                sleep(RESTART_AFTER).await;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    async fn run_once(&self, task: &Task) -> Result {
        let number = Call::<u64>::of_effect_command(
            Arc::clone(&self.sink),
            &EffectCommand::Claim(self.name.clone()),
        )
        .await?;
        if number == 0 || !self.leads() {
            return Ok(());
        }
        let token = FencingToken { group: self.group.id, name: self.name.clone(), number };
        let fence = Arc::new(Fence { token, group: Arc::clone(&self.sink) });
        let mut running = spawn_users(simulation::as_program("singleton", task(fence)));
        while self.leads() && !self.latest_token().await.is_ok_and(|latest| latest > Some(number)) {
            if let Ok(ended) = timeout(CHECK_EVERY, &mut running).await {
                return ended.map_err(Error::application)?;
            }
        }
        if let Some(simulation) = simulation::hooks() {
            simulation.hold_cancellation(&self.name).await;
        }
        running.abort();
        Ok(())
    }

    fn leads(&self) -> bool {
        self.group.status.read().0.leader == Some(self.node) && !self.group.status.feed.is_closed()
    }

    /// Asks this node's replica. The answer is `None` while the group is suspended.
    async fn latest_token(&self) -> Result<Option<u64>> {
        let call = Call::<_>::of_effect_query(
            Arc::clone(&self.sink),
            &EffectQuery::Token(self.name.clone()),
        );
        call.with_consistency(Some(ReadConsistency::At(ReadLevel::After { index: Index::ZERO })))
            .deadline(CHECK_EVERY)
            .await
    }
}
