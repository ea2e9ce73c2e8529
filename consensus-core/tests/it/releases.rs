//! Tests of groups whose members run different releases of a program. Replicas stop at entries that
//! they cannot apply. All replicas change the behaviour of commands at the same entry. Hosts refuse
//! commands that a member does not know.

use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, Members, Membership, NodeId, WallTime,
    codec::Encode,
    releases::{Duty, NotAdmitted, Release, Releases},
    replica::{GroupCommand, Program, Replica, Reply, StopReason, Versions},
    sim::{Change, Store},
};

use crate::{bug, kv, runner::id};

const GROUP: GroupId = GroupId(3);
const NOON: WallTime = WallTime(43_200_000);

/// The release before that of [`Store`]. It lacks two commands and a field.
fn former() -> Program {
    Program::former(1, &["delete", "stamp"]).with_fields(&["texts", "stamps"])
}

fn replica(program: Program) -> Replica<Store> {
    bug::replica(Replica::new(GROUP).with_program(program))
}

fn both() -> [Replica<Store>; 2] {
    [replica(former()), replica(Program::of::<Store>())]
}

fn put(value: &str) -> Bytes {
    kv::encode(&Change::Put { key: "a".into(), value: value.into() })
}

fn append(value: &str) -> Bytes {
    kv::encode(&Change::Append { key: "a".into(), value: value.into() })
}

fn delete() -> Bytes {
    kv::encode(&Change::Delete { key: "a".into() })
}

fn raise(program: u32) -> Bytes {
    let fields = if program == 1 { vec!["texts".into(), "stamps".into()] } else { Vec::new() };
    GroupCommand::Raise { to: Versions::known(program), fields }.encoded().into()
}

fn decided(index: Index, command: Bytes) -> Decided {
    Decided { index, command: Some(kv::entry(index, NOON, command)), ticket: None }
}

/// Applies a command at the next index. Returns `None` if the replica has stopped.
fn apply(replica: &mut Replica<Store>, command: Bytes) -> Option<Reply> {
    replica.apply(&decided(replica.applied().next(), command))
}

fn texts(replica: &Replica<Store>) -> Store {
    replica.machine().clone()
}

// Goal: a replica stops at a command that its program does not know. It names the command, and
// changes nothing more. A later program continues from there.
#[test]
pub(crate) fn unreadable_command_stops_the_replica() {
    let mut old = replica(former());
    assert!(apply(&mut old, put("1")).is_some(), "it is known");
    assert_eq!(apply(&mut old, delete()), None);
    let stopped = old.stopped().expect("it cannot go on").clone();
    assert_eq!(stopped.index, Index(2));
    assert!(matches!(
        &stopped.reason,
        StopReason::UnreadableCommand { command, .. } if command == "delete"
    ));
    let before = texts(&old);
    assert_eq!(old.apply(&decided(Index(3), put("3"))), None);
    assert_eq!((texts(&old), old.applied()), (before, Index(1)));

    let mut saved = Vec::new();
    old.save(&mut saved).expect("memory does not fail");
    let mut new = Replica::<Store>::restore(GROUP, &mut saved.as_slice()).expect("it was saved");
    assert!(apply(&mut new, delete()).expect("it is known").is_ok());
    assert_eq!(new.applied(), Index(2));
}

// Goal: a replica also stops at bytes that are not an entry, until the group passes over them. All
// replicas pass over them, also one that learns of it before it reaches them.
#[test]
fn unreadable_entry_is_passed_over() {
    for bytes in [&b""[..], b"\x09", b"\x02short", b"\x03\0\0\0\0\0\0\0\0\xff\xff\xff\xff"] {
        let mut replica = replica(Program::of::<Store>());
        let unreadable =
            Decided { index: Index(1), command: Some(Bytes::from_static(bytes)), ticket: None };
        assert_eq!(replica.apply(&unreadable), None);
        assert!(matches!(
            replica.stopped().map(|stopped| &stopped.reason),
            Some(StopReason::UnreadableEntry(_))
        ));
        assert!(!replica.look_ahead(&decided(Index(2), put("2"))));
        let pass_over = GroupCommand::PassOver { index: Index(1) }.encoded();
        assert!(replica.look_ahead(&decided(Index(3), pass_over.clone().into())));
        assert!(replica.apply(&unreadable).is_some_and(|reply| reply.is_err()));
        assert!(apply(&mut replica, put("2")).expect("it goes on").is_ok());
        assert!(apply(&mut replica, pass_over.into()).expect("it goes on").is_ok());
    }
}

// Goal: a replica of the former program stops at the entry that raises the group to the later
// version, even if it knows the commands after it.
#[test]
fn older_program_stops_where_the_group_is_raised() {
    let mut old = replica(former());
    apply(&mut old, raise(1)).expect("it is known").expect("it is applied");
    assert_eq!(apply(&mut old, raise(2)), None);
    let reason = old.stopped().map(|stopped| stopped.reason.clone());
    assert_eq!(reason, Some(StopReason::OlderProgram { needed: 2, known: 1 }));
    assert_eq!(old.apply(&decided(Index(3), put("3"))), None);
}

// Goal: replicas of both programs give the same replies and have the same state until the group is
// raised. From that entry on, commands behave as in the later version, and new fields are used.
#[test]
fn behaviour_changes_at_one_entry() {
    let [mut old, mut new] = both();
    for command in [put("1"), append("2"), raise(1), put("3"), append("4")] {
        assert_eq!(apply(&mut old, command.clone()), apply(&mut new, command));
    }
    assert_eq!(texts(&old), texts(&new));

    // A replica that replays the whole log changes its behaviour at the same entry.
    let mut again = replica(Program::of::<Store>());
    for command in [put("1"), append("2"), raise(1), put("3"), append("4")] {
        apply(&mut again, command).expect("it is known").ok();
    }
    for replica in [&mut new, &mut again] {
        apply(replica, raise(2)).expect("it is known").expect("it is applied");
        apply(replica, put("5")).expect("it is known").expect("it is applied");
        let reply = apply(replica, append("6")).expect("it is known").expect("it is applied");
        let text: Option<String> = rmp_serde::from_slice(&reply).expect("a text");
        assert_eq!(text.as_deref(), Some("1:56"), "one change since the group was raised");
    }
    assert_eq!(texts(&new), texts(&again));
}

fn membership() -> Membership {
    Membership::from(Members::new([1, 2, 3].map(id)).expect("there are some"))
}

/// Returns what node 1, which runs the later program, knows after these nodes have reported their
/// releases.
fn releases(others: &[(u64, Program)]) -> Releases {
    let mut releases = Releases::new(Release::of::<Store>(Program::of::<Store>()), u32::MAX);
    for (node, program) in others {
        releases.hear(id(*node), Release::of::<Store>(*program));
    }
    releases
}

fn here() -> (NodeId, Membership) {
    (id(1), membership())
}

// Goal: a leader raises the group to the version that all members know, and only after all members
// have reported their release. Until then it also refuses this command from another node.
#[test]
fn group_is_raised_when_all_members_know_the_version() {
    let replica = replica(Program::of::<Store>());
    let (here, membership) = here();
    let later = Program::of::<Store>();
    let duty = |others: &[(u64, Program)]| match releases(others).duty(
        &replica,
        (here, &membership),
        |_| true,
    ) {
        Some(Duty::Raise(GroupCommand::Raise { to, .. })) => Some(to.program),
        _ => None,
    };
    assert_eq!(duty(&[(2, later)]), None, "nothing is known of the third");
    assert_eq!(duty(&[(2, later), (3, former())]), Some(1));
    assert_eq!(duty(&[(2, later), (3, later)]), Some(2));

    let raise = kv::entry(Index(1), NOON, raise(2));
    let admit = |others: &[(u64, Program)]| {
        releases(others).admit_commands(&replica, here, || membership.clone(), &raise).is_ok()
    };
    assert!(!admit(&[(2, later), (3, former())]));
    assert!(admit(&[(2, later), (3, later)]));
}

// Goal: a leader that cannot take snapshots stops waiting for a member with the earlier release, but
// only if that member is down, and only after many snapshots and some time.
#[test]
fn conversion_ends_without_a_lost_member() {
    let later = Program::of::<Store>();
    let replica = replica(later);
    let (here, membership) = here();
    let timeout = std::time::Duration::from_secs(1);
    let is_raised = |snapshots: u32, timeouts_between: u32, is_up: bool| {
        let mut releases = releases(&[(2, later), (3, former())]);
        for snapshot in 0..snapshots {
            let now = consensus_core::Time::ZERO + timeout * timeouts_between * snapshot;
            let is_reached = |node| is_up || node != id(3);
            releases.watch_absence((here, &membership), now, timeout, is_reached);
            releases.on_skipped_snapshot();
        }
        let duty = releases.duty(&replica, (here, &membership), |_| true);
        matches!(duty, Some(Duty::Raise(GroupCommand::Raise { to, .. })) if to.program == 2)
    };
    assert!(is_raised(10, 4, false));
    assert!(!is_raised(9, 4, false), "too few snapshots");
    assert!(!is_raised(10, 3, false), "too little time");
    assert!(!is_raised(100, 4, true), "the member is up");
}

// Goal: a leader whose raise has long failed, for example without a majority, goes on proposing it.
#[test]
fn conversion_does_not_wait_when_all_members_are_updated() {
    let later = Program::of::<Store>();
    let replica = replica(later);
    let (here, membership) = here();
    let timeout = std::time::Duration::from_secs(1);
    let mut releases = releases(&[(2, later), (3, later)]);
    for timeouts in [0, 100] {
        let now = consensus_core::Time::ZERO + timeout * timeouts;
        releases.watch_absence((here, &membership), now, timeout, |_| true);
    }
    let duty = releases.duty(&replica, (here, &membership), |_| true);
    assert!(matches!(duty, Some(Duty::Raise(GroupCommand::Raise { to, .. })) if to.program == 2));
}

// Goal: a command that a member does not know is refused by the node that receives it and by the
// leader, even if the version was not raised. A leader whose replica has stopped accepts no
// commands.
#[test]
fn command_unknown_to_a_member_is_refused() {
    let all = Program::former(1, &[]);
    let (here, membership) = here();
    for program in [Program::of::<Store>(), all] {
        let replica = replica(program);
        let mut releases = releases(&[(2, former()), (3, program)]);
        let known = kv::entry(Index(1), NOON, put("1"));
        let unknown = kv::entry(Index(1), NOON, delete());
        assert!(releases.accept(&replica, || membership.clone(), &put("1")).is_ok());
        assert!(releases.accept(&replica, || membership.clone(), &delete()).is_err());
        assert!(releases.admit_commands(&replica, here, || membership.clone(), &known).is_ok());
        let refused = releases.admit_commands(&replica, here, || membership.clone(), &unknown);
        assert!(matches!(refused, Err(NotAdmitted::Unreadable(_))));
        releases.hear(id(2), Release::of::<Store>(former()).stopped(true));
        let taken = releases.accept(&replica, || membership.clone(), &delete());
        assert_eq!(taken.is_ok(), program == all, "a stopped replica holds back nothing");
        releases.hear(id(2), Release::of::<Store>(program));
        let taken = releases.accept(&replica, || membership.clone(), &delete());
        assert_eq!(taken.is_ok(), program == all, "{taken:?}");

        releases.set_stopped(true);
        let refused = releases.admit_commands(&replica, here, || membership.clone(), &known);
        assert!(matches!(refused, Err(NotAdmitted::Stopped)));
        let duty = releases.duty(&replica, (here, &membership), |node| node == id(3));
        assert_eq!(duty, Some(Duty::HandOver(id(3))));
    }
}

// Goal: a state with a new encoding is saved only when all members can read it. A program that
// cannot read it returns an error that says so.
#[test]
fn snapshot_is_taken_when_all_members_can_read_it() {
    let mut new = replica(Program::of::<Store>().with_form(2));
    assert!(!new.is_saveable());
    apply(&mut new, raise(2)).expect("it is known").expect("it is applied");
    assert!(new.is_saveable());
    let mut saved = Vec::new();
    new.save(&mut saved).expect("memory does not fail");
    let read = Replica::<Store>::restore_with(former(), GROUP, &mut saved.as_slice());
    assert!(read.is_err_and(|error| error.to_string().contains("version 2")));
    assert!(Replica::<Store>::restore(GROUP, &mut saved.as_slice()).is_ok());
    let releases = releases(&[(2, former()), (3, Program::of::<Store>())]);
    let reads = |node| releases.reads_snapshots(id(node), new.versions());
    assert_eq!((reads(2), reads(3), reads(4)), (false, true, false));
}
