//! Moments as a program uses them.

use std::{
    fmt,
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use consensus_core::{Keyed, WallTime};

use super::{close_here, open, reader::Reader};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    config::sharding::family_or_own_name,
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
/// [`Node::moment`] opens it, and [`Family::as_of`] reads it. It ends when it is dropped. Reads fail
/// with [`Code::MomentEnded`] if it has ended earlier, for example after a minute without any.
/// `docs/moments.md` has examples.
pub struct Moment {
    node: Weak<Shared>,
    reader: Reader,
}

/// A moment that is not open yet. `.await` opens it.
#[must_use = "a moment is opened only when it is awaited"]
#[derive(Debug)]
pub struct OpeningMoment {
    node: Node,
    names: Result<Vec<String>>,
    time_limit: Result<Option<Duration>>,
}

/// The families of a moment: a reference to a [`Family`] or a [`Keyspace`], or a tuple or a slice of
/// these.
pub trait Families {
    /// Adds the name of each family.
    #[doc(hidden)]
    fn add_names(&self, names: &mut Vec<String>) -> Result;
}

impl<S: KeyedState> Families for &Family<S> {
    fn add_names(&self, names: &mut Vec<String>) -> Result {
        let group = self.groups()[0].sink();
        if group.is_eventual() || group.remote().is_some() {
            let message = "a moment has families with a log that this node hosts; scan an eventual \
                           or a remote family instead";
            return Err(Error::new(Code::WrongProtocol, message));
        }
        names.push(family_or_own_name(group.name()).to_owned());
        Ok(())
    }
}

impl<P: Partition> Families for &Keyspace<P> {
    fn add_names(&self, names: &mut Vec<String>) -> Result {
        self.partitions().add_names(names)
    }
}

impl<F: Families> Families for &[F] {
    fn add_names(&self, names: &mut Vec<String>) -> Result {
        self.iter().try_for_each(|families| families.add_names(names))
    }
}

macro_rules! families_of_tuple {
    ($($part:ident $place:tt),+) => {
        impl<$($part: Families),+> Families for ($($part,)+) {
            fn add_names(&self, names: &mut Vec<String>) -> Result {
                $(self.$place.add_names(names)?;)+
                Ok(())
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
        let mut names = Vec::new();
        let names = families.add_names(&mut names).map(|()| names);
        OpeningMoment { node: self.clone(), names, time_limit: Ok(None) }
    }
}

impl OpeningMoment {
    /// Sets the time that opening may take: a `Duration`, or text such as `"2s"`. Default: 10 s.
    pub fn deadline(self, deadline: impl IntoDuration) -> Self {
        Self { time_limit: deadline.into_duration().map(Some), ..self }
    }
}

impl IntoFuture for OpeningMoment {
    type Output = Result<Moment>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Moment>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let node: &Arc<Shared> = &self.node.shared;
            let reader = open(node, &self.names?, None, self.time_limit?).await?;
            Ok(Moment { node: Arc::downgrade(node), reader })
        })
    }
}

impl Moment {
    /// Returns the time of the instant, by this node's clock.
    pub fn time(&self) -> WallTime {
        self.reader.time
    }

    /// Returns how many messages the families had sent that were not yet acknowledged. A value that
    /// travels in such a message may be in neither its sender nor its receiver.
    pub fn pending_messages(&self) -> u64 {
        self.reader.messages
    }

    fn groups_of<S: KeyedState>(&self, family: &Family<S>) -> Vec<Client<Keyed<S>>> {
        let sinks = family.sinks().into_iter();
        sinks.map(|present| Client::of_sink(self.reader.sink_for(&*present))).collect()
    }
}

impl Drop for Moment {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade() {
            close_here(&node, self.reader.id);
        }
    }
}

impl fmt::Debug for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Moment").field("time", &self.reader.time).finish_non_exhaustive()
    }
}

impl<S: KeyedState> Family<S> {
    /// Returns the family as it was in a moment, for queries, scans and lookups. These wait for no
    /// lock. All other calls fail with [`Code::InvalidArgument`].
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
