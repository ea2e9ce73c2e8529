//! The builder with which a program hosts one group.

use std::{future::IntoFuture, marker::PhantomData, pin::Pin, sync::Arc, time::Duration};

use super::{
    changed_settings,
    node_actor::{Host, Started},
    start_group::NewGroup,
};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        Layers, Setting, Settings, Typed,
        choices::Storage,
        placement::Placement,
        protocols::Protocol,
        table::{
            DEADLINE, IDEMPOTENCY_KEY_LIFETIME, PLACEMENT, PROTOCOL, SNAPSHOT_EVERY,
            SNAPSHOT_STANDBY, STORAGE,
        },
    },
    group::{
        hosted::{Group, HostedType},
        region::ShardedFamily,
    },
    net::transport::PeerAuth,
    node::{Shared, SharedHandle},
    replicated::{Replicated, client::Client},
    surroundings::Thread,
};

/// A group about to be hosted: `.await` hosts it and returns its typed client.
#[must_use = "a group is hosted once this is awaited"]
pub struct Hosting<S> {
    pub(crate) plan: HostingPlan,
    state: PhantomData<fn() -> S>,
}

/// A [`Hosting`] of any state machine.
pub(crate) struct HostingPlan {
    shared: SharedHandle,
    name: String,
    pub(crate) kind: &'static HostedType,
    /// The settings of the group that are set in code.
    layers: Result<Layers>,
}

/// A group whose actors run, but which callers cannot find yet.
pub(in crate::node) struct StartedGroup {
    pub(in crate::node) group: Arc<Group>,
    /// The thread for the roles of a region.
    pub(in crate::node) thread: Option<Thread>,
    /// Set if the node's keys had not been approved when the group started.
    unchecked_auth: Option<Arc<PeerAuth>>,
    /// Tells the catalog that the program is in the middle of hosting a group.
    _hosting: Arc<()>,
}

impl<S: Replicated> Hosting<S> {
    pub(in crate::node) fn new(shared: SharedHandle, name: String) -> Self {
        Self::of_type(shared, name, HostedType::of::<S>())
    }

    /// Creates the builder for a group whose type is more than `S`, as in a keyspace.
    pub(in crate::node) fn of_type(
        shared: SharedHandle,
        name: String,
        kind: &'static HostedType,
    ) -> Self {
        let layers = Ok(Layers::default());
        Self { plan: HostingPlan { shared, name, kind, layers }, state: PhantomData }
    }

    /// Sets the deadline of calls that have none of their own. Overrides flags, environment and
    /// file.
    pub fn deadline(self, deadline: Duration) -> Self {
        self.set(&DEADLINE, deadline)
    }

    /// Sets the protocol that replicates the group. Overrides flags, environment and file.
    pub fn protocol(self, protocol: Protocol) -> Self {
        self.set(&PROTOCOL, protocol)
    }

    /// Sets where this node runs the group's roles. Overrides flags, environment and file.
    pub fn placement(self, placement: Placement) -> Self {
        self.set(&PLACEMENT, placement)
    }

    /// Sets where this node keeps the states of a family. Overrides flags, environment and file.
    pub fn storage(self, storage: Storage) -> Self {
        self.set(&STORAGE, storage)
    }

    /// Sets after how many entries a snapshot is taken. Overrides flags, environment and file.
    pub fn snapshot_every(self, entries: u64) -> Self {
        self.set(&SNAPSHOT_EVERY, entries)
    }

    /// Makes snapshots from a second copy of the state, so that callers do not wait while the state
    /// is copied. Overrides flags, environment and file.
    pub fn snapshot_standby(self) -> Self {
        self.set(&SNAPSHOT_STANDBY, true)
    }

    /// Sets how long the group keeps an idempotency key. Overrides flags, environment and file.
    pub fn idempotency_key_lifetime(self, lifetime: Duration) -> Self {
        self.set(&IDEMPOTENCY_KEY_LIFETIME, lifetime)
    }

    fn set<T: Typed>(mut self, setting: &'static Setting<T>, value: T) -> Self {
        if let Ok(layers) = &mut self.plan.layers
            && let Err(error) = layers.set_for_group(&self.plan.name, setting, value)
        {
            self.plan.layers = Err(error);
        }
        self
    }
}

impl<S> std::fmt::Debug for Hosting<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hosting").field("name", &self.plan.name).finish_non_exhaustive()
    }
}

impl<S: Replicated> IntoFuture for Hosting<S> {
    type Output = Result<S::Client>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let hosted = self.plan.host();
        Box::pin(async move { Ok(Client::of_group(&*hosted.await?).into()) })
    }
}

impl HostingPlan {
    /// Returns the settings that the code and the state's attribute set.
    fn all_layers(&self) -> Result<Layers> {
        let mut layers = self.layers.clone()?;
        let name = &self.name;
        layers.set_from_attribute(name, self.kind.settings)?;
        if self.kind.protocol != Protocol::Raft {
            layers.set_from_attribute(name, &[(PROTOCOL.key.name, self.kind.protocol.name())])?;
        }
        Ok(layers)
    }

    /// Returns the settings with those that the group would add.
    pub(in crate::node) fn settings(&self) -> Result<Settings> {
        let mut settings = self.shared.settings.current();
        settings.add(&self.name, self.all_layers()?)?;
        Ok(settings)
    }

    /// Returns the protocol that the group would get.
    pub(crate) fn chosen_protocol(&self) -> Result<Protocol> {
        Ok(self.settings()?.group(&self.name).get(&PROTOCOL))
    }

    /// The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    pub(crate) fn host(self) -> Pin<Box<dyn Future<Output = Result<Arc<Group>>> + Send>> {
        let node = self.shared.clone();
        Box::pin(async move { Ok(self.start(None).await?.publish(&node)) })
    }

    /// Starts the group's actors. With a `family`, the group is a region of it.
    pub(in crate::node) async fn start(
        self,
        family: Option<Arc<ShardedFamily>>,
    ) -> Result<StartedGroup> {
        let layers = self.all_layers();
        let Self { shared, name, kind, .. } = self;
        if name.is_empty()
            || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
        {
            let message = format!(
                "{name:?} is not a valid name for a group; use letters, digits, '-', '_' and \
                     '.', since the name is part of URLs"
            );
            return Err(Error::new(Code::Config, message));
        }
        let layers = layers?;
        shared.catalog.stop_if_wanted(&name, kind).await;
        shared.groups.check_is_no_table(&name)?;
        if let Some(overflow) = kind.overflow {
            super::overflow_checks::check(&name, overflow)?;
        }
        let hosting = shared.catalog.begin_hosting();
        changed_settings::adopt(&shared, &name, &layers).await?;
        let host = Host {
            new: NewGroup { family: family.clone(), ..NewGroup::new(&name, kind) },
            layers: layers.clone(),
        };
        let unchecked_auth = shared.identity.auth.clone().filter(|auth| auth.has_unchecked_keys());
        let stopped = || Error::stopping(consensus_core::Outcome::NotApplied);
        let Started { protocol, log, eventual, thread } =
            shared.actor.send(host).await.map_err(|_| stopped())??;
        shared.settings.configure(&name, layers)?;
        let (eventual, seeded) = eventual.unzip();
        if let Some(seeded) = seeded {
            seeded.await.ok();
        }
        let group = Group {
            router: family
                .as_ref()
                .and_then(|_| shared.groups.router(crate::config::sharding::root_id(&name))),
            name,
            kind,
            protocol,
            log,
            eventual,
            identity: shared.identity.clone(),
            family,
            views: Vec::new(),
            view: None,
        };
        let group = Arc::new(group.with_views());
        Ok(StartedGroup { group, thread, unchecked_auth, _hosting: hosting })
    }
}

impl StartedGroup {
    /// Lets callers find the group.
    pub(in crate::node) fn publish(self, node: &Shared) -> Arc<Group> {
        node.groups.publish(Arc::clone(&self.group));
        // An approval of the keys reaches only the groups that were published by then.
        if let Some(auth) = self.unchecked_auth
            && self.group.protocol.is_byzantine()
            && !auth.has_unchecked_keys()
        {
            self.group.log.protocol.set_keys(auth.keys().history);
        }
        self.group
    }
}
