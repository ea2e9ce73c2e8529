//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use bytes::Bytes;

use super::{
    Kind, Proposal, Round, acceptor::Acceptor, choice::Choice, config::Config, mutant::Mutant,
    proposer::Proposer,
};
use crate::contract::process::Effects;

pub(super) fn votes_again(
    acceptor: &mut Acceptor,
    voted: Option<Round>,
    value: Bytes,
    out: &mut Effects<Acceptor>,
) -> bool {
    if acceptor.config.has_bug(Mutant::VotesAgain)
        && let Some(round) = voted
        && round.is_fast()
    {
        acceptor.vote(Proposal { round, value }, out);
        return true;
    }
    false
}

/// Lets the coordinator act as if no promise had reported a vote.
pub(super) fn votes_overlooked(proposer: &Proposer, choice: Choice) -> Choice {
    let is_bound = matches!(choice, Choice::Bound(_));
    let overlooks = is_bound && proposer.config.has_bug(Mutant::AnyThoughChoosable);
    if overlooks { Choice::Anything } else { choice }
}

pub(super) fn own_value_first(config: &Config, choice: Choice) -> Choice {
    match choice {
        Choice::Bound(value) if config.has_bug(Mutant::OwnValueFirst) => Choice::Free(value),
        Choice::Anything | Choice::Free(_) | Choice::Bound(_) => choice,
    }
}

pub(super) fn fast_quorum_like_classic(config: &Config, kind: Kind) -> Kind {
    if config.has_bug(Mutant::FastQuorumLikeClassic) { Kind::Classic } else { kind }
}
