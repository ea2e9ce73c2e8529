//! Moments as a program uses them.

use std::{
    fmt,
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use consensus_core::{Keyed, Outcome, WallTime};

use super::{Terms, close_here, open, reader::Reader, remote};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    config::sharding::family_or_own_name,
    group::calls::pending_call::CallSink,
    node::{Node, Shared},
    replicated::{
        KeyedState,
        client::Client,
        family::Family,
        keyspace::{Keyspace, Partition},
    },
};

/// Some families as they were at one instant, with each transaction whole or absent.
///
/// [`Node::moment`] or [`Moment::open`] opens it, and [`Family::as_of`] reads it. It ends when it is dropped. Reads fail
/// with [`Code::MomentEnded`] if it has ended earlier, for example after a minute without any.
/// `docs/moments.md` has examples.
pub struct Moment {
    opener: Opener,
    reader: Reader,
}

/// Who opens and ends a moment.
enum Opener {
    Node(Weak<Shared>),
    /// The node to which a remote client is connected.
    Remote(Arc<dyn CallSink>),
}

/// A moment that is not open yet. `.await` opens it.
#[must_use = "a moment is opened only when it is awaited"]
pub struct OpeningMoment {
    /// `None` for the node of the first family.
    node: Option<Weak<Shared>>,
    /// A group of each family.
    families: Vec<Arc<dyn CallSink>>,
    time_limit: Result<Option<Duration>>,
}

/// The families of a moment: a reference to a [`Family`] or a [`Keyspace`], or a tuple or a slice of
/// these.
pub trait Families {
    /// Adds each family.
    #[doc(hidden)]
    fn add_to(&self, opening: &mut OpeningMoment);
}

impl<S: KeyedState> Families for &Family<S> {
    fn add_to(&self, opening: &mut OpeningMoment) {
        opening.families.push(self.groups()[0].sink());
    }
}

impl<P: Partition> Families for &Keyspace<P> {
    fn add_to(&self, opening: &mut OpeningMoment) {
        self.partitions().add_to(opening);
    }
}

impl<F: Families> Families for &[F] {
    fn add_to(&self, opening: &mut OpeningMoment) {
        self.iter().for_each(|families| families.add_to(opening));
    }
}

macro_rules! families_of_tuple {
    ($($part:ident $place:tt),+) => {
        impl<$($part: Families),+> Families for ($($part,)+) {
            fn add_to(&self, opening: &mut OpeningMoment) {
                $(self.$place.add_to(opening);)+
            }
        }
    };
}

families_of_tuple!(A 0, B 1);
families_of_tuple!(A 0, B 1, C 2);
families_of_tuple!(A 0, B 1, C 2, D 3);

impl Node {
    /// Opens a moment of some families: `node.moment((&accounts, &fees)).await?`. All reads of it
    /// show them as they were at one instant during this call. Tuples nest, for more than four.
    ///
    /// # Errors
    /// [`Code::Locked`] if a transaction stays in doubt until the deadline, [`Code::Busy`] if moments
    /// have paused the families too much, and [`Code::NotYet`] while a node runs an earlier release.
    pub fn moment(&self, families: impl Families) -> OpeningMoment {
        OpeningMoment { node: Some(Arc::downgrade(&self.shared)), ..Moment::open(families) }
    }
}

impl OpeningMoment {
    /// Sets the time that opening may take: a `Duration`, or text such as `"2s"`. Default: 10 s.
    pub fn deadline(self, deadline: impl IntoDuration) -> Self {
        Self { time_limit: deadline.into_duration().map(Some), ..self }
    }

    async fn open(self) -> Result<Moment> {
        let Self { node, families, time_limit } = self;
        let names = Vec::from_iter(families.iter().map(|group| family_name(&**group)));
        let addresses =
            |group: &Arc<dyn CallSink>| group.remote().map(|remote| remote.addresses.clone());
        let first = families.first();
        if families
            .iter()
            .any(|group| group.is_eventual() || addresses(group) != first.and_then(addresses))
        {
            let message = "the families of a moment are not eventual, and either all hosted, or all \
                           connected by the same addresses; scan the others instead";
            return Err(Error::new(Code::WrongProtocol, message));
        }
        if let Some(connection) = first.filter(|group| group.remote().is_some()) {
            let reader = remote::open(connection, names, time_limit?).await?;
            return Ok(Moment { opener: Opener::Remote(Arc::clone(connection)), reader });
        }
        let node = node.and_then(|node| node.upgrade()).or_else(|| node_of(&**first?));
        let node = node.ok_or_else(|| match first {
            Some(group) if group.group().is_some() => Error::stopping(Outcome::NotApplied),
            Some(_) | None => Error::invalid("name a family, without `as_of`"),
        })?;
        Moment::on(&node, &names, Terms { time_limit: time_limit?, ..Terms::default() }).await
    }
}

pub(in crate::node) fn family_name(group: &dyn CallSink) -> String {
    family_or_own_name(group.name()).to_owned()
}

/// Returns the node that hosts a group, while it runs.
pub(in crate::node) fn node_of(group: &dyn CallSink) -> Option<Arc<Shared>> {
    group.group()?.node.get()?.upgrade()?.downcast().ok()
}

impl IntoFuture for OpeningMoment {
    type Output = Result<Moment>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Moment>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.open())
    }
}

impl fmt::Debug for OpeningMoment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpeningMoment").finish_non_exhaustive()
    }
}

impl Moment {
    /// Does what [`Node::moment`] does, without a node. So it also takes families from `connect`.
    pub fn open(families: impl Families) -> OpeningMoment {
        let mut opening = OpeningMoment { node: None, families: Vec::new(), time_limit: Ok(None) };
        families.add_to(&mut opening);
        opening
    }

    pub(in crate::node) async fn on(
        node: &Arc<Shared>,
        names: &[String],
        terms: Terms,
    ) -> Result<Self> {
        let reader = open(node, names, terms).await?;
        Ok(Self { opener: Opener::Node(Arc::downgrade(node)), reader })
    }

    pub(in crate::node) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Returns the time of the instant, by the clock of the node that has opened the moment.
    pub fn time(&self) -> WallTime {
        self.reader.time()
    }

    /// Returns how many messages the families had sent that were not yet acknowledged. A value that
    /// travels in such a message may be in neither its sender nor its receiver.
    pub fn pending_messages(&self) -> u64 {
        self.reader.messages()
    }

    fn groups_of<S: KeyedState>(&self, family: &Family<S>) -> Vec<Client<Keyed<S>>> {
        let sinks = family.sinks().into_iter();
        sinks.map(|present| Client::of_sink(self.reader.sink_for(&*present))).collect()
    }
}

impl Drop for Moment {
    fn drop(&mut self) {
        match &self.opener {
            Opener::Node(node) => {
                node.upgrade().iter().for_each(|node| close_here(node, self.reader.id))
            }
            Opener::Remote(connection) => remote::close(connection, self.reader.id),
        }
    }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moment").field("time", &self.time()).finish_non_exhaustive()
    }
}

impl<S: KeyedState> Family<S> {
    /// Returns the family as it was in a moment, for queries, scans, lookups, totals, logs and the
    /// feed. These wait for no lock. All other calls fail with [`Code::InvalidArgument`].
    pub fn as_of(&self, moment: &Moment) -> Self {
        Self::of_groups(moment.groups_of(self))
    }
}

impl<P: Partition> Keyspace<P> {
    /// Does what [`Family::as_of`] does, for the partitions and all tables.
    pub fn as_of(&self, moment: &Moment) -> Self {
        Self::of_groups(moment.groups_of(self.partitions()))
    }
}
