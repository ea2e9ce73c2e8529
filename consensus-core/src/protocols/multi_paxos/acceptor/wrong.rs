//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::Acceptor;
use crate::{
    contract::{
        log::Index,
        process::{Effects, Token},
    },
    protocols::multi_paxos::{Role, config::Config, mutant::Mutant},
};

pub(super) fn forgotten_not_said(config: &Config, base: Index) -> Index {
    if config.has_bug(Mutant::ForgottenNotSaid) { Index::ZERO } else { base }
}

pub(super) fn repeated_in_any_ballot(
    acceptor: &Acceptor,
    first: Index,
    last: Index,
    is_repeated: bool,
) -> bool {
    if acceptor.config.has_bug(Mutant::RepeatedInAnyBallot)
        && let Some(former) = acceptor.votes.ballot(first)
    {
        return acceptor.votes.has(former, first, last);
    }
    is_repeated
}

pub(super) fn compacts_before_durable(
    acceptor: &mut Acceptor,
    token: Token,
    out: &mut Effects<Role>,
) {
    if acceptor.config.has_bug(Mutant::CompactsBeforeDurable) {
        acceptor.compact(token, out);
    }
}
