//! Hosts the groups of a family.

mod keyspace;
pub(crate) mod size;

use std::{future::IntoFuture, pin::Pin, sync::Arc};

use consensus_core::Keyed;

use super::{group_config::check_storage, hosting::group::Hosting};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        choices::Storage,
        sharding::{Sharding, group_name},
    },
    group::hosted::{Group, HostedType},
    node::{
        Node,
        regions::{
            PlanGroup,
            hosting::{add_sharded_family, host_region, sharded_family, sharding_of},
        },
    },
    replicated::{KeyedState, client::Client, family::Family},
    transactions::{Home, Transaction},
};
use size::found_family;

/// Changes how a group of a family is hosted.
type Configure<S> = Box<dyn Fn(Hosting<Keyed<S>>) -> Hosting<Keyed<S>> + Send>;

/// A family or a keyspace about to be hosted: `.await` hosts its groups, and returns an `H`.
#[must_use = "a family is hosted once this is awaited"]
pub struct HostingFamily<S: KeyedState, H = Family<S>> {
    node: Node,
    name: String,
    kind: &'static HostedType,
    groups: Option<u64>,
    sharding: Option<Sharding>,
    storage: Option<Storage>,
    configure: Option<Configure<S>>,
    handle_of: fn(Vec<Client<Keyed<S>>>) -> H,
}

impl Node {
    /// Hosts a family: a replicated state for each key.
    ///
    /// ```no_run
    /// # use consensus_actors::prelude::*;
    /// # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    /// # #[replica(keyed = String)]
    /// # struct Account { cents: u64 }
    /// # #[replicated]
    /// # impl Account {
    /// #     #[command(tx)]
    /// #     fn deposit(&mut self, cents: u64) -> u64 { self.cents += cents; self.cents }
    /// # }
    /// # fn main() {}
    /// # async fn example(node: Node) -> consensus_actors::Result {
    /// let bank = node.family::<Account>("bank").await?;
    /// bank.at("alice").deposit(30).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The setting `groups` has the number of groups. It cannot be changed later, because keys
    /// would be looked for in other groups. A node without the setting uses the number of the other
    /// nodes. With [`HostingFamily::sharding`], the groups split and merge as needed.
    ///
    /// # Errors
    /// [`Code::Config`](crate::Code::Config) if the family was founded with another number of
    /// groups, and the errors of [`Node::host`].
    pub fn family<S: KeyedState>(&self, name: impl Into<String>) -> HostingFamily<S> {
        const {
            assert!(
                !S::IS_PARTITION,
                "this is a partition: host it with `node.keyspace::<..>(name)`"
            );
        }
        HostingFamily::new(self, name.into(), HostedType::of::<Keyed<S>>(), Family::of_groups)
    }

    /// Begins a transaction with calls to any groups and families of this node.
    pub fn transaction(&self) -> Transaction {
        Transaction::new(Home::Node(Arc::clone(&self.shared.transactions)))
    }
}

impl<S: KeyedState, H> HostingFamily<S, H> {
    fn new(
        node: &Node,
        name: String,
        kind: &'static HostedType,
        handle_of: fn(Vec<Client<Keyed<S>>>) -> H,
    ) -> Self {
        Self {
            node: node.clone(),
            name,
            kind,
            groups: None,
            sharding: None,
            storage: None,
            configure: None,
            handle_of,
        }
    }

    /// Sets the number of groups. Overrides flags, environment and file.
    pub fn groups(mut self, groups: u64) -> Self {
        self.groups = Some(groups);
        self
    }

    /// Sets where the groups have their replicas. Overrides flags, environment and file.
    pub fn sharding(mut self, sharding: Sharding) -> Self {
        self.sharding = Some(sharding);
        self
    }

    /// Sets where this node keeps the states. Overrides flags, environment and file.
    pub fn storage(mut self, storage: Storage) -> Self {
        self.storage = Some(storage);
        self
    }

    /// Configures each group of the family: `.each(|group| group.snapshot_every(1_000))`.
    pub fn each(
        mut self,
        configure: impl Fn(Hosting<Keyed<S>>) -> Hosting<Keyed<S>> + Send + 'static,
    ) -> Self {
        self.configure = Some(Box::new(configure));
        self
    }
}

impl<S: KeyedState, H> std::fmt::Debug for HostingFamily<S, H> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HostingFamily").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<S: KeyedState, H: 'static> IntoFuture for HostingFamily<S, H> {
    type Output = Result<H>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { node, name, kind, groups, sharding, storage, configure, handle_of } = self;
        let host = node.clone();
        let plan = move |name: String| {
            let mut group = Hosting::of_type(host.shared.clone(), name, kind);
            if let Some(storage) = storage {
                group = group.storage(storage);
            }
            if let Some(configure) = &configure {
                group = configure(group);
            }
            group.plan
        };
        let hosted = host_family(node, name, groups, sharding, Box::new(plan));
        Box::pin(async move {
            Ok(handle_of(hosted.await?.iter().map(|group| Client::of_group(group)).collect()))
        })
    }
}

type HostedGroups = Pin<Box<dyn Future<Output = Result<Vec<Arc<Group>>>> + Send>>;

/// The future is boxed here, so that a program does not compile it again.
#[inline(never)]
fn host_family(
    node: Node,
    name: String,
    groups: Option<u64>,
    sharding: Option<Sharding>,
    plan: PlanGroup,
) -> HostedGroups {
    Box::pin(async move {
        let _hosting = node.shared.catalog.begin_hosting();
        let whole = plan(name.clone());
        node.shared.catalog.stop_if_wanted(&name, whole.kind).await;
        node.shared.groups.check_is_no_table(&name)?;
        let protocol = whole.chosen_protocol()?;
        let unfit = |reason| Error::new(Code::Config, format!("family {name:?}: {reason}"));
        protocol.machine_of(whole.kind.name, whole.kind.merge).map_err(unfit)?;
        check_storage(&whole.settings()?, &name).map_err(unfit)?;
        let sharding = sharding_of(&node.shared, &name, sharding, &whole)?;
        if whole.kind.is_keyspace() {
            keyspace::check(&node.shared, &name, &whole, sharding)?;
        }
        let groups = if sharding == Sharding::Range { Some(1) } else { groups };
        let count =
            found_family(&node.shared, &name, groups, protocol, sharding != Sharding::Fixed)
                .await?;
        let family = sharded_family(&node.shared, &name, sharding, count, &whole)?;
        let mut hosted = Vec::with_capacity(count);
        for number in 0..count.max(1) {
            let group = plan(group_name(&name, number, count));
            hosted.push(match &family {
                Some(family) => host_region(&node.shared, group, family).await?,
                None => group.host().await?,
            });
        }
        if let Some(family) = family {
            add_sharded_family(&node.shared, family, plan).await?;
        }
        node.shared.groups.add_family(&name, count, whole.kind);
        Ok(hosted)
    })
}
