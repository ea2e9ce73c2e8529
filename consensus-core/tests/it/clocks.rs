//! Tests of the time that commands are stamped with.

use std::time::Duration;

use consensus_core::{
    GroupId, Members, Membership, Time, WallTime,
    codec::Encode,
    replica::{
        Body, ClockReading, GroupCommand, Replica, RequestId, SETTLED, SessionId, VoterClocks,
    },
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::{
    bug,
    kv::{self, Command, Kv},
    runner::id,
};

const NOON: u64 = 1_700_000_000_000;
const DAY: i64 = 24 * 60 * 60 * 1_000;

fn voters(count: u64) -> Membership {
    Members::new((1..=count).map(id)).expect("there is a voter").into()
}

fn after(milliseconds: u64) -> Time {
    Time::after_start(Duration::from_millis(milliseconds))
}

fn wall(now: u64, ahead: i64) -> WallTime {
    WallTime((NOON + now).saturating_add_signed(ahead))
}

/// Returns the reading of a clock that is `ahead` ms ahead, and was `at_start` ms ahead when the
/// process started.
fn shown(now: u64, at_start: i64, ahead: i64) -> ClockReading {
    ClockReading { wall: wall(now, ahead), steady: wall(now, at_start) }
}

fn right(now: u64) -> ClockReading {
    shown(now, 0, 0)
}

/// Returns the clocks of these voters as node 1 knows them, after peers have reported how many ms
/// their clocks are ahead.
fn clocks(membership: &Membership, said: &[(u64, i64)]) -> VoterClocks {
    let mut clocks = bug::clocks(VoterClocks::new(id(1)));
    let said = said.iter().map(|(peer, ahead)| (id(*peer), shown(0, *ahead, *ahead), after(0)));
    clocks.update(membership, said);
    clocks
}

// Goal: a wrong clock does not change the time while a majority of the clocks is right, however old
// the readings of the other voters are. A slow clock does not hold back the time.
#[test]
fn one_wrong_clock_of_three_is_ignored() {
    for wrong in [3 * DAY, -3 * DAY] {
        let mut clocks = clocks(&voters(3), &[(2, 0), (3, 4)]);
        let stamped = clocks.stamp(after(9_000), shown(9_000, 0, wrong), WallTime(0));
        assert_eq!(stamped, wall(9_000, if wrong > 0 { 4 } else { 0 }));
        assert_eq!(clocks.stamp(after(9_000), shown(9_000, 0, 2), WallTime(0)), wall(9_000, 2));
    }
}

// Goal: a voter without a reading does not hold back the time. It counts as the slowest clock, so a
// clock is not used if another one contradicts it.
#[test]
fn voter_without_reading_counts_as_the_slowest() {
    let fast = shown(0, DAY, DAY);
    let stamped = |said| clocks(&voters(3), said).stamp(after(0), fast, WallTime(0));
    assert_eq!(stamped(&[(2, 0)]), wall(0, 0));
    assert_eq!(stamped(&[]), wall(0, DAY), "there is no other clock to go by");
    assert_eq!(stamped(&[(4, 0)]), wall(0, DAY), "node 4 does not vote");
}

// Goal: a node that does not vote uses the clocks of the voters. Without voters it uses its own
// clock.
#[test]
fn only_clocks_of_voters_count() {
    let mut learner = VoterClocks::new(id(9));
    let said = [(2, 0), (3, 7)].map(|(peer, ahead)| (id(peer), shown(0, ahead, ahead), after(0)));
    learner.update(&voters(3), said);
    assert_eq!(learner.stamp(after(5), shown(5, DAY, DAY), WallTime(0)), wall(5, 0));
    learner.update(&Membership::default(), said);
    assert_eq!(learner.stamp(after(5), shown(5, 1, 1), WallTime(0)), wall(5, 1));
}

// Goal: in groups of one or two voters, a clock that is changed while its node runs lets nothing
// expire. The time in the log still advances.
#[test]
fn clock_jump_is_ignored_in_a_small_group() {
    for count in [1, 2] {
        let mut clocks = clocks(&voters(count), &[(2, 0)]);
        let stamped = clocks.stamp(after(1_000), shown(1_000, 0, 3 * DAY), WallTime(0));
        assert_eq!(stamped, wall(1_000, 0), "it is set forward");
        let log = stamped;
        let stamped = clocks.stamp(after(2_000), shown(2_000, 0, -3 * DAY), log);
        assert_eq!(stamped, log, "it is set back");
        let stamped = clocks.stamp(after(3_000), shown(3_000, 0, -3 * DAY), log);
        assert_eq!(stamped, WallTime(log.0 + 500));
        assert_eq!(clocks.stamp(after(4_000), right(4_000), stamped), wall(4_000, 0));
    }
}

// Goal: if the time in the log is ahead of all clocks, it advances at half their speed until they
// have caught up, however often commands are stamped.
#[test]
fn time_ahead_of_the_clocks_advances_at_half_speed() {
    let mut clocks = clocks(&voters(3), &[(2, 0), (3, 0)]);
    let mut log = wall(0, 10_000);
    for now in 0..=30_000 {
        let stamped = clocks.stamp(after(now), right(now), log);
        assert!(stamped >= log, "it never goes back");
        log = stamped;
        let expected = (NOON + 10_000 + now / 2).max(NOON + now);
        assert!(log.0.abs_diff(expected) <= 1, "{now}: {log:?}");
    }
}

// Goal: if the clocks of a small group were behind and are set right, the group uses the right time
// after a while. The entry that advances the time lets no key and no session expire early.
#[test]
fn corrected_clocks_let_nothing_expire() {
    let mut clocks = clocks(&voters(1), &[]);
    let mut replica = bug::replica(Replica::<Kv>::new(GroupId(1)));
    let mut apply = |envelope| {
        let reply = kv::apply(&mut replica, envelope);
        (reply.expect("a command has a reply"), replica.now())
    };
    let add = Command::Add { key: "a".into(), by: 1 };
    let (opened, mut log) = apply(kv::envelope(wall(0, 0), Body::Open));
    let (first, _) = apply(kv::keyed("k", log, &add));

    // After one second, the clock is set forward by ten days.
    let settled = 1_000 + SETTLED.as_millis() as u64;
    let mut advanced = None;
    for now in (1_000..=settled).step_by(1_000) {
        assert_eq!(advanced, None, "{now}: it may be wrong for a moment");
        advanced = clocks.advance(after(now), shown(now, 0, 10 * DAY), log);
    }
    let to = advanced.expect("it has stayed so");
    assert_eq!(to, wall(settled, 10 * DAY));
    let command = GroupCommand::Advance { to }.encoded().into();
    let session = SessionId(u64::from_le_bytes(opened.unwrap().as_ref().try_into().unwrap()));
    let in_session = |request, command| {
        let request = RequestId(request);
        let low = RequestId(1);
        kv::envelope(wall(settled, 0), Body::InSession { session, request, low, command })
    };
    log = apply(in_session(1, command)).1;
    assert_eq!(log, to);
    assert_eq!(apply(kv::keyed("k", log, &add)).0, first);
    assert!(apply(in_session(2, kv::encode(&add))).0.is_ok(), "the session lives");

    // From then on the time in the log follows the clock.
    let now = settled + 60_000;
    let shown = shown(now, 0, 10 * DAY);
    assert_eq!(clocks.stamp(after(settled), shown_at(settled), log), to);
    assert_eq!(clocks.stamp(after(now), shown, log), wall(now, 10 * DAY));
    assert_eq!(clocks.advance(after(now), shown, log), None);
}

fn shown_at(now: u64) -> ClockReading {
    shown(now, 0, 10 * DAY)
}

/// A node with a clock that may be wrong.
struct Clock {
    at_start: i64,
    ahead: i64,
    knows: VoterClocks,
}

// Goal: the time in the log never passes the right clocks of a majority, and never stays behind
// them for good, whichever node leads and whatever the other clocks show. (The simulator's clocks
// differ by less.)
// Method: groups of one to seven voters. A minority has clocks that jump by days, reports are late
// or lost, and each command is stamped by another node. The log starts at the time of the right
// clocks.
#[test]
pub(crate) fn time_never_passes_a_majority_of_clocks() {
    for seed in 0..300 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |limit: u64| random.next_u64() % limit;
        let count = 1 + below(7);
        let wrong = below(count.div_ceil(2));
        let make = |number| Clock {
            at_start: 0,
            ahead: 0,
            knows: bug::clocks(VoterClocks::new(id(number))),
        };
        let mut nodes: Vec<Clock> = (1..=count).map(make).collect();
        let mut said = vec![None; nodes.len()];
        let mut log = wall(0, 0);
        let mut now = 0;
        for _ in 0..400 {
            now += below(2_000);
            // The first `wrong` nodes have wrong clocks.
            if wrong > 0 && below(4) == 0 {
                let ahead = below(10 * DAY as u64) as i64 - 5 * DAY;
                let wrong_node = &mut nodes[below(wrong) as usize];
                wrong_node.ahead = ahead;
                // Some of them restart with that clock.
                wrong_node.at_start = if below(2) == 0 { ahead } else { wrong_node.at_start };
            }
            for (node, said) in nodes.iter().zip(&mut said) {
                if said.is_none() || below(3) > 0 {
                    let came = after(now + below(50));
                    *said = Some((shown(now, node.at_start, node.ahead), came));
                }
            }
            now += 50;
            let leader = below(count) as usize;
            let heard = said.iter().zip(1..).filter_map(|(said, number)| {
                said.map(|(reading, came)| (id(number), reading, came))
            });
            let leading = &mut nodes[leader];
            leading.knows.update(&voters(count), heard);
            let stamped =
                leading.knows.stamp(after(now), shown(now, leading.at_start, leading.ahead), log);
            assert!(stamped <= wall(now, 0), "seed {seed}: {stamped:?} at {now}");
            log = log.max(stamped);
            assert!(log.0 + 50 >= NOON + now, "seed {seed}: {log:?} at {now}");
        }
    }
}
