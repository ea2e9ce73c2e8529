//! Hosting sagas: the group of their logs, their definitions, and the coordinator.

use std::{future::IntoFuture, pin::Pin, sync::Arc};

use actix::ArbiterHandle;
use consensus_core::saga::CoordinatorId;

use super::{
    attempt::StepThread,
    coordinator::{Coordinator, NodeContext},
    cx::Common,
    definition::{Definitions, SagaDefinition},
    definition_check::DefinitionCheck,
    handle::Sagas,
    salts::Salts,
    store::SagaStore,
};
use crate::{
    base::{
        clock::NodeClock,
        error::{Code, Error, Result},
    },
    config::protocols::Protocol,
    node::{Node, Shared, hosting::group::Hosting},
    surroundings::Thread,
};

/// Sagas about to be hosted: `.await` hosts them.
#[must_use = "sagas are hosted once this is awaited"]
pub struct HostingSagas {
    node: Node,
    name: String,
    hosting: Hosting<SagaStore>,
    definitions: Result<Definitions>,
    common: Common,
    steps: Option<Thread>,
}

impl Node {
    /// Hosts sagas and the group `name`, which keeps their logs:
    /// `node.sagas("orders").register::<PlaceOrder>().await?`.
    ///
    /// The leader of the group carries out the sagas of all nodes, so all nodes must register the
    /// same definitions. Any node can start sagas and wait for them. See [`mod@crate::saga`].
    pub fn sagas(&self, name: impl Into<String>) -> HostingSagas {
        let name = name.into();
        HostingSagas {
            node: self.clone(),
            hosting: self.host(name.clone()),
            name,
            definitions: Ok(Definitions::default()),
            common: Common::default(),
            steps: None,
        }
    }
}

impl HostingSagas {
    /// Registers a saga definition. Two definitions with the same name and version are refused.
    pub fn register<S: SagaDefinition>(mut self) -> Self {
        self.definitions = self.definitions.and_then(|mut definitions| {
            definitions.add::<S>()?;
            Ok(definitions)
        });
        self
    }

    /// Gives steps a value, such as a client. A step gets it by its type, with
    /// [`SagaCx::get`](super::SagaCx::get).
    pub fn with<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.common.add(value);
        self
    }

    /// Runs steps on this arbiter, instead of on a thread of their own.
    pub fn steps_on(mut self, arbiter: ArbiterHandle) -> Self {
        self.steps = Some(arbiter.into());
        self
    }

    /// Sets the protocol that replicates the logs. It takes precedence over flags, environment and
    /// file.
    pub fn protocol(mut self, protocol: Protocol) -> Self {
        self.hosting = self.hosting.protocol(protocol);
        self
    }

    /// Sets the number of entries after which a snapshot of the logs is taken. It takes precedence
    /// over flags, environment and file.
    pub fn snapshot_every(mut self, entries: u64) -> Self {
        self.hosting = self.hosting.snapshot_every(entries);
        self
    }
}

impl std::fmt::Debug for HostingSagas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HostingSagas").field("name", &self.name).finish_non_exhaustive()
    }
}

impl IntoFuture for HostingSagas {
    type Output = Result<Sagas>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { node, name, hosting, definitions, common, steps } = self;
            let definitions = Arc::new(definitions?);
            let client = hosting.await?;
            let group = node.shared.catalog.group(&name)?;
            let name = Arc::<str>::from(name);
            let salts = Salts::new(&node.shared, &name);
            // This number was drawn once, when the node's data directory was created.
            let incarnation = node.shared.identity.incarnation;
            let id = CoordinatorId(salts.own ^ incarnation as u64 ^ (incarnation >> 64) as u64);
            let common = Arc::new(common);
            let thread = &node.shared.thread;
            let surroundings = &node.shared.surroundings;
            let context = NodeContext {
                node: node.shared.id,
                id,
                name: Arc::clone(&name),
                client: client.clone(),
                group,
                definitions: Arc::clone(&definitions),
                common: Arc::clone(&common),
                steps: StepThread::new(&node.shared, &name, steps)?,
                clock: NodeClock::start(Arc::clone(&surroundings.clocks)),
            };
            thread.spawn(DefinitionCheck::new(&context).run());
            let coordinator = Coordinator::launch(context, thread);
            let sagas = Sagas {
                name: Arc::clone(&name),
                salts,
                client,
                coordinator,
                idle_epoch: Arc::clone(&common.idle_epoch),
                definitions,
                platform: Arc::clone(&surroundings.platform),
            };
            // From here on, steps can run nested sagas. A step that tried it earlier has an unknown
            // outcome and is requested again.
            common.sagas.set(sagas.clone()).ok();
            node.shared.sagas.add(&name, Box::new(sagas.clone()));
            Ok(sagas)
        })
    }
}

/// Returns the sagas whose logs this group keeps.
pub(crate) fn sagas_of(node: &Shared, group: &str) -> Result<Sagas> {
    if let Some(sagas) = node.sagas.find(group) {
        return Ok(sagas);
    }
    node.catalog.group(group)?;
    let message = format!("the group {group:?} has no sagas");
    Err(Error::new(Code::UnknownGroup, message))
}
