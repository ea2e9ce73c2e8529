//! Callers whose nodes may end at any time, and the checks of what they were told.

use std::time::Duration;

use consensus_core::Outcome;

use super::{
    super::{
        rest::{eventually, within},
        service::{Host, Service},
    },
    patience,
    program::Fields,
};
use crate::{
    base::error::{Code, Error, Result},
    testing::virtual_time::faults::Cluster,
};

/// The meadow that takes part in the transactions.
const PARTNER: &str = "partner";

/// How a note reaches its mine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Way {
    Command,
    /// A meadow notes the id too.
    Transaction,
    Timer,
    Message,
    Sink,
}

/// A call that lets a mine note an id, which is also the call's idempotency key.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Note {
    pub(in super::super) key: &'static str,
    pub(in super::super) id: u64,
    pub(in super::super) way: Way,
}

/// What the caller of a note was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Fate {
    Applied,
    Quarantined,
}

impl Note {
    pub(in super::super) const fn command(key: &'static str, id: u64) -> Self {
        Self { key, id, way: Way::Command }
    }

    /// Repeats the call on one node after the other, until its fate is certain. The first attempt
    /// goes to the running node at position `first`.
    pub(in super::super) async fn settle(self, service: &Service, first: usize) -> Fate {
        let mut attempts = 0;
        within(patience(service), &format!("an answer to {self:?}"), async || {
            let hosts = service.hosts();
            let host = hosts.iter().cycle().nth(first + attempts).ok_or("no node runs")?;
            attempts += 1;
            let sending = self.send(host.fields(), 2 * service.election_timeout());
            fate_of(call_on(host, sending).await).map_err(|error| error.to_string())
        })
        .await
    }

    async fn send(self, fields: Fields, deadline: Duration) -> Result {
        let Self { key, id, way } = self;
        let mine = fields.mines.at(key);
        let once = id.to_string();
        match way {
            Way::Command => mine.note(id).key(once).deadline(deadline).await,
            Way::Timer => mine.note_later(id).key(once).deadline(deadline).await,
            Way::Message => {
                let courier = fields.courier.expect("the plan has messages");
                courier.send_note(key.to_owned(), id).key(once).deadline(deadline).await
            }
            Way::Sink => {
                let courier = fields.courier.expect("the plan has messages");
                courier.hire_digger(key.to_owned(), id).key(once).deadline(deadline).await
            }
            Way::Transaction => {
                let partner = fields.meadows.at(PARTNER);
                let calls =
                    fields.mines.transaction().call(mine.note(id)).call(partner.note_safely(id));
                calls.key(once).timeout(deadline).commit().await.map(drop)
            }
        }
    }

    /// Returns how often the note has taken effect, in each state that it changes.
    pub(in super::super) async fn effect_counts(self, service: &Service, node: u64) -> Vec<usize> {
        // A bad call may still end the node, as when a region moves there.
        eventually("the notes", async || {
            let host = service.host(node).ok_or("the node is down")?;
            let Fields { mines, meadows, .. } = host.fields();
            let mut states = vec![mines.at(self.key)];
            states.extend((self.way == Way::Transaction).then(|| meadows.at(PARTNER)));
            let mut counts = Vec::new();
            for state in states {
                let notes =
                    call_on(&host, state.notes()).await.map_err(|error| error.to_string())?;
                counts.push(notes.iter().filter(|id| **id == self.id).count());
            }
            Ok(counts)
        })
        .await
    }

    /// Checks on each node that the note has taken effect once, or never if it was quarantined.
    pub(in super::super) async fn check(self, service: &Service, fate: Fate) {
        let expected = usize::from(fate == Fate::Applied);
        for host in service.hosts() {
            for count in self.effect_counts(service, host.id).await {
                assert_eq!(count, expected, "the effects of {self:?} on node {}", host.id);
            }
        }
    }
}

/// Returns the error of a call whose fate is still open.
pub(in super::super) fn fate_of(result: Result) -> Result<Fate> {
    match result {
        Ok(()) => Ok(Fate::Applied),
        Err(error) if error.code() == Code::Quarantined => {
            assert_eq!(error.outcome(), Outcome::NotApplied);
            Ok(Fate::Quarantined)
        }
        Err(error) => Err(error),
    }
}

/// Makes a call in the process of a node.
pub(in super::super) async fn call_on<T: 'static>(
    host: &Host,
    call: impl IntoFuture<Output = Result<T>, IntoFuture: 'static>,
) -> Result<T> {
    let answer = host.process.run(call.into_future()).await;
    answer.unwrap_or_else(|| Err(Error::stopping(Outcome::Unknown)))
}

/// Checks that the innocent family takes a command within so many election timeouts.
pub(in super::super) async fn check_innocent_serves(service: &Service, timeouts: u32) {
    let timeout = service.election_timeout();
    within(timeout * timeouts, "a command to an innocent group", async || {
        let host = service.hosts().pop().ok_or("no node runs")?;
        let command = host.fields().meadows.at("bystander").note_safely(0).deadline(timeout);
        call_on(&host, command).await.map_err(|error| error.to_string())
    })
    .await;
}
