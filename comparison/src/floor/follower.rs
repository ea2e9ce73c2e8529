//! A follower: one thread receives and applies batches. The log file's thread acknowledges them.

use std::{
    collections::VecDeque,
    io::{BufReader, Write},
    sync::Arc,
};

use super::batch::{self, Map};
use crate::{Result, durable::ReplicaSetup};

/// The size of the buffer for reading. It holds the batches of a thousand clients.
const READ_BYTES: usize = 256 << 10;

/// Runs a follower until the leader's connection ends. It sends one byte for each durable batch.
pub fn member(setup: ReplicaSetup) -> Result {
    let (leader, _) = setup.listener.accept()?;
    leader.set_nodelay(true)?;
    let mut incoming = BufReader::with_capacity(READ_BYTES, leader.try_clone()?);
    let (leader, mut map) = (Arc::new(leader), Map::new());
    let (mut unapplied, mut applied) = (VecDeque::new(), 0);
    while let Ok((batch, committed)) = batch::read_frame(&mut incoming) {
        let leader = Arc::clone(&leader);
        setup.log.append(batch.clone(), move |done| {
            done.expect("the disk works while it is measured");
            // The leader may have ended.
            let _ = (&*leader).write_all(&[0]);
        });
        unapplied.push_back(batch);
        for batch in unapplied.drain(..(committed - applied) as usize) {
            batch::apply(&mut map, &batch);
        }
        applied = committed;
    }
    Ok(())
}
