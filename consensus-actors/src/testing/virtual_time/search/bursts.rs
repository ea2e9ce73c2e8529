//! Commands that one caller sends without waiting for their answers. Those to one key must take
//! effect in the order of their calls, whatever is lost, locked or moved meanwhile.

use std::{collections::BTreeMap, time::Duration};

use consensus_actors::{Family, Result};
use tokio::time::sleep;

use super::{
    callers::{account, write},
    model::{Effect, Key},
    program::{Account, Receipt},
    service::Service,
};
use crate::{base::runtime::join_all, testing::virtual_time::random::Random};

/// Returns when each command of a burst is called. Those with the same time may share a batch.
pub(super) fn draw_times(random: &mut Random) -> Vec<Duration> {
    let pause_max_ms = random.pick(&[2, 30, 200]);
    let mut time = Duration::ZERO;
    let mut times = Vec::new();
    for _ in 0..random.between(2, 10) {
        if random.chance(400) {
            time += Duration::from_millis(random.between(1, pause_max_ms));
        }
        times.push(time);
    }
    times
}

/// Sends a burst to two accounts. Its commands differ in whether they can share a batch, and in
/// whether they have an idempotency key.
pub(super) async fn to_accounts(
    service: &Service,
    families: &[Family<Account>],
    key: Key,
    random: &mut Random,
) -> Result {
    let other = Key { family: key.family, ..random.pick(&service.keys()) };
    let mut commands = Vec::new();
    for time in draw_times(random) {
        let key = random.pick(&[key, key, other]);
        let may_batch = random.chance(600);
        let limit = service.plan.idempotency_keys_max / 3;
        let is_keyed =
            random.chance(200) && service.model.borrow_mut().take_idempotency_key(key, limit);
        let account = account(service, families, key);
        let command = move |id: u64| {
            // Only commands with the same deadline share a batch.
            let own_deadline = Duration::from_secs(5) + Duration::from_micros(id);
            let call = account.touch(id);
            let call = if may_batch { call } else { call.deadline(own_deadline) };
            if is_keyed { call.key(id.to_string()) } else { call }
        };
        commands.push(async move {
            sleep(time).await;
            (key, write(service, key, Effect::None, command).await)
        });
    }
    check(service, join_all(commands.into_iter()).await)
}

/// Checks the positions that the commands of a burst have got. Returns the first error.
pub(super) fn check(service: &Service, results: Vec<(Key, Result<(u64, Receipt)>)>) -> Result {
    // Each command gets its id when it is called.
    let mut positions = BTreeMap::new();
    let mut outcome = Ok(());
    for (key, result) in results {
        match result {
            Ok((id, receipt)) => drop(positions.insert((key, id), receipt.position)),
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    // Release 0.1.4 cannot keep the order.
    if service.plan.begins_outdated {
        return outcome;
    }
    for (((key, id), position), ((next_key, next_id), next_position)) in
        positions.iter().zip(positions.iter().skip(1))
    {
        let is_in_order = key != next_key || position < next_position;
        assert!(is_in_order, "operation {next_id} has overtaken operation {id} in {key:?}");
    }
    service.machines.count("burst of commands");
    outcome
}
