//! Finishes transactions whose coordinator has failed, as the core's
//! [`Recovery`](consensus_core::transaction::Recovery) of a group's leader requests.

use std::sync::Arc;

use consensus_core::{
    GroupId, WallTime,
    transaction::{
        Action, Answer, Decision, Participant as ParticipantId, TransactionCommand, TransactionId,
    },
};

use super::{participant::Participant, remote::RemoteParticipant, services::TransactionServices};
use crate::base::error::Result;

/// Carries out an action for `group`, which this node leads. If it fails, it is requested again.
pub(crate) async fn carry_out(services: Arc<TransactionServices>, group: GroupId, action: Action) {
    let result = match action {
        Action::Resolve { id, home, expires } => resolve(&services, group, home, id, expires).await,
        Action::Finish { id, participants } => finish(&services, group, id, participants).await,
        Action::Override { id, decision } => decide_alone(&services, group, id, decision).await,
    };
    if let Err(error) = result {
        let group = services.group_name(group);
        tracing::debug!(?group, %error, "a transaction is not finished yet");
    }
}

/// Asks the home of a transaction for the decision, and carries it out in `group`.
async fn resolve(
    services: &TransactionServices,
    group: GroupId,
    home: GroupId,
    id: TransactionId,
    expires: WallTime,
) -> Result {
    let answer = services.demand_decision(home, id, expires).await?;
    if let (Answer::Decided(Some(decision)), task) = answer.split_off_replies() {
        let finish = TransactionCommand::Finish { id, decision };
        services.send_to_group_with(group, &finish, task.as_ref(), None).await?;
        let group = services.group_name(group);
        tracing::info!(?group, transaction = %id, ?decision, "finished for a failed coordinator");
    }
    Ok(())
}

/// Decides for `group` alone, because the settings say so.
async fn decide_alone(
    services: &TransactionServices,
    group: GroupId,
    id: TransactionId,
    decision: Decision,
) -> Result {
    let command = TransactionCommand::Override { id, decision };
    services.send_to_group(group, &command, None).await?;
    let group = services.group_name(group);
    tracing::error!(
        ?group, transaction = %id, ?decision,
        "the transaction was in doubt for `heuristic_after`, so the group has decided alone; other \
         participants may have decided otherwise: see `tx list`"
    );
    Ok(())
}

/// Tells the participants of a committed transaction to commit. Then `home` forgets the decision.
async fn finish(
    services: &Arc<TransactionServices>,
    home: GroupId,
    id: TransactionId,
    participants: Vec<ParticipantId>,
) -> Result {
    // The decision may keep replies, which a participant must store under an idempotency key.
    let question = TransactionCommand::Resolve { id, expires: WallTime(u64::MAX) };
    let answer = services.send_to_group(home, &question, None).await?;
    let (Answer::Decided(Some(Decision::Commit)), task) = answer.split_off_replies() else {
        // The coordinator has finished the transaction meanwhile.
        return Ok(());
    };
    for participant in participants {
        match participant {
            ParticipantId::Group(group) => {
                let finish = TransactionCommand::Finish { id, decision: Decision::Commit };
                services.send_to_group_with(group, &finish, task.as_ref(), None).await?;
            }
            // Another node may have added the service.
            ParticipantId::Service(name) => {
                RemoteParticipant::new(&name, services).commit(id).await?;
            }
        }
    }
    let forget = TransactionCommand::Forget { ids: vec![id] };
    services.send_to_group(home, &forget, None).await.map(drop)
}
