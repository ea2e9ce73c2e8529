//! Queries at each read level, and what "How fresh an answer is" in `docs/guide.md` promises of them.

use std::{rc::Rc, time::Duration};

use consensus_actors::{Call, Code, Result};
use consensus_core::CommitToken;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::{
    callers::{account, write},
    model::{Effect, Key},
    program::AccountClient,
    service::Service,
};
use crate::{
    config::protocols::Protocol,
    group::calls::call::Reads,
    testing::virtual_time::{faults::Cluster, platform::current_node, random::Random},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Linearizable,
    Lease,
    Stale {
        max_lag: Duration,
    },
    /// The token came to any caller, with a reply that showed this length of the list.
    After {
        token: CommitToken,
        length: u64,
    },
}

/// Makes a query at a random level, and checks its result. `end_of` returns the length of the key's
/// list in an answer, and its last id.
pub(super) async fn read_at_any_level<R: DeserializeOwned + Send + 'static>(
    service: &Service,
    key: Key,
    query: Call<R, Reads>,
    end_of: fn(&R) -> (u64, u64),
    random: &mut Random,
) -> Result<R> {
    let level = Level::choose(service, key, random);
    let latest_length = service.model.borrow().length(key);
    let (query, length_min) = match level {
        Level::Linearizable => (query, latest_length),
        // Faults set the wall clocks, but all clocks keep their speed. So leases are always safe.
        Level::Lease => (query.lease(), latest_length),
        Level::Stale { max_lag } => {
            (query.stale(max_lag), service.model.borrow().length_older_than(key, max_lag))
        }
        Level::After { token, length } => (query.after(token), length),
    };
    let began = Instant::now();
    let result = query.token().await;
    level.check_error(service, result.as_ref().err().map(|error| error.code()));
    let (answer, token) = result?;

    let (length, last) = end_of(&answer);
    assert!(
        length >= length_min,
        "a read of {key:?} at {level:?} on node {:?} sees {length} notes after {:?}, and must see \
         {length_min}",
        current_node(),
        began.elapsed()
    );
    service.model.borrow_mut().on_read(key, length_min, (length, last));
    service.model.borrow_mut().on_token(key, token, length);
    service.machines.count(level.event(current_node().is_none()));
    if length < latest_length {
        service.machines.count("read of an older state");
    }
    Ok(answer)
}

impl Level {
    fn choose(service: &Service, key: Key, random: &mut Random) -> Self {
        let max_lag = service.draw_time(1, random.pick(&[300, 3_000]), random);
        let mut levels = vec![Self::Linearizable, Self::Stale { max_lag }, Self::Stale { max_lag }];
        if accepts_lease_reads(service) || random.chance(100) {
            levels.push(Self::Lease);
        }
        let token = service.model.borrow().token(key);
        levels.extend(token.map(|(token, length)| Self::After { token, length }));
        random.pick(&levels)
    }

    /// Checks the errors that belong to one level. `code` is `None` if the query was answered.
    fn check_error(self, service: &Service, code: Option<Code>) {
        let must_be_refused = self == Self::Lease && !accepts_lease_reads(service);
        let is_right = match code {
            None => !must_be_refused,
            Some(Code::NoLeases) => must_be_refused,
            Some(Code::TooStale) => matches!(self, Self::Stale { .. }),
            Some(Code::Behind) => matches!(self, Self::After { .. }),
            // A token stays valid when its key moves to another region.
            Some(Code::ForeignToken) => false,
            Some(_) => true,
        };
        assert!(is_right, "a read at {self:?} has the error {code:?}");
        match code {
            Some(Code::NoLeases) => service.machines.count("lease read refused"),
            Some(Code::TooStale) => service.machines.count("stale read refused"),
            Some(_) | None => {}
        }
    }

    fn event(self, is_external: bool) -> &'static str {
        match (self, is_external) {
            (Self::Linearizable, _) => "query",
            (Self::Lease, false) => "lease read",
            (Self::Lease, true) => "lease read of an external client",
            (Self::Stale { .. }, false) => "stale read",
            (Self::Stale { .. }, true) => "stale read of an external client",
            (Self::After { .. }, false) => "read after a token",
            (Self::After { .. }, true) => "read after a token of an external client",
        }
    }
}

/// PBFT has no leases, and answers such reads as linearizable ones.
fn accepts_lease_reads(service: &Service) -> bool {
    service.plan.has_leases || service.plan.protocol == Protocol::Pbft
}

/// Writes to an account on one node, and reads it on all. It waits only briefly for each answer, so
/// that it also asks the nodes that have just been cut off.
pub(super) async fn write_and_read_everywhere(service: &Rc<Service>, random: &mut Random) {
    const PATIENCE: Duration = Duration::from_millis(300);
    let key = random.pick(&service.keys());
    let mut hosts = service.hosts();
    hosts.retain(|host| key.family < host.handles.families.len());
    random.shuffle(&mut hosts);
    for (place, host) in hosts.into_iter().enumerate() {
        let service = Rc::clone(service);
        let account = account(&service, &host.handles.families, key);
        let pause = Duration::from_millis(random.pick(&[0, 0, 100]));
        let mut random = random.fork();
        let calls = async move {
            if place == 0 {
                write_for_token(&service, &account, key, PATIENCE).await?;
            }
            let query = account.end().deadline(PATIENCE);
            read_at_any_level(&service, key, query, |end| *end, &mut random).await
        };
        host.process.run(calls).await;
        sleep(pause).await;
    }
}

async fn write_for_token(
    service: &Service,
    account: &AccountClient,
    key: Key,
    deadline: Duration,
) -> Result {
    let command = async |id| {
        let (receipt, token) = account.touch(id).deadline(deadline).token().await?;
        service.model.borrow_mut().on_token(key, token, receipt.position);
        Ok(receipt)
    };
    write(service, key, Effect::None, command).await.map(drop)
}
