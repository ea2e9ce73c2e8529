//! Known bugs of Paxos, for tests: those that its papers warn of, and those that implementations
//! have had.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script";
    /// A Promise is sent before it is durable. After a crash it is not kept.
    PromiseNotDurable = "promise-not-durable", "promise_durable.txt",
        "a promise is durable before it is sent (PAX-P04, T05; 2.5)";
    /// The first value that a promise reports is proposed, not that of the highest ballot.
    FirstAcceptedProposed = "first-accepted-proposed", "propose_highest.txt",
        "the accepted value with the highest ballot is proposed again (PAX-P02, T02; P2c)";
    /// A proposer proposes its own value, if it has one, whatever acceptors have accepted.
    OwnValueFirst = "own-value-first", "propose_accepted.txt",
        "a proposer proposes its own value only if none was accepted (2.2, P2c)";
    /// An acceptor accepts a proposal of an earlier ballot than the one that it promised.
    PromiseIgnored = "promise-ignored", "accept_refused.txt",
        "an acceptor accepts no proposal of a ballot before its promise (2.2, P1a)";
    /// Accepting a proposal does not count as a promise.
    AcceptLeavesPromise = "accept-leaves-promise", "accept_promises.txt",
        "accepting a proposal also rejects earlier ballots (PAX-P01, T04)";
    /// A proposer without a value answers a read with "nothing chosen", although acceptors have
    /// accepted a proposal.
    ReadOverlooksAccepted = "read-overlooks-accepted", "read_completes.txt",
        "a read completes any proposal that it finds, since it may be chosen (PAX-P09)";
}
