//! The code in `docs/transactions.md` that no example has.

use consensus_actors::{
    prelude::*,
    transaction::{CommitProtocol, Participant},
};

fn add_service(node: &Node, seat_store: impl Participant) -> consensus_actors::Result {
    // On the node that runs the service:
    let seats = node.participant("seats", seat_store)?;
    // On any other node:
    let seats = node.remote_participant("seats");
    Ok(())
}

async fn without_a_group(node: &Node) -> consensus_actors::Result {
    let seats = node.remote_participant("seats");
    let rooms = node.remote_participant("rooms");
    let (seat, room) = node
        .transaction()
        .branch(seats.call::<u32>(&17)?)
        .branch(rooms.call::<u32>(&204)?)
        .protocol(CommitProtocol::PaxosCommit)
        .commit()
        .await?;
    Ok(())
}
