//! Gates in front of a model of a server, which works on one call at a time.

use super::*;

/// A load, and the server that gets it. Times are milliseconds, and rates are calls a second.
#[derive(Clone, Copy, Debug)]
struct Model {
    capacity: u64,
    is_service: bool,
    /// What each call takes apart from the server's work.
    delay: u64,
    /// Each call takes up to so much longer.
    jitter: u64,
    /// Before this time, calls have no delay.
    delayed_from: u64,
    /// For so long, all calls have the same jitter, as those in one sync of a disk have.
    jitter_period: Option<u64>,
    /// If positive, a call has its delay so many times, as that of a sync. All calls that come
    /// during one sync share the next.
    syncs: u64,
    /// Whether the gate is told how long they take.
    reports_disk: bool,
    timeout: u64,
    lanes: u64,
    /// Of ten calls, so many never get an answer.
    hanging: u64,
    /// So many calls at the beginning never get an answer either.
    hanging_first: u64,
    /// Of ten calls, so many find a lock free, and pass those that wait at the server.
    lucky: u64,
    /// Whether the gate is told that all calls need that lock.
    has_busy_key: bool,
}

const MODEL: Model = Model {
    capacity: 500,
    is_service: false,
    delay: 5,
    jitter: 0,
    jitter_period: None,
    delayed_from: 0,
    syncs: 0,
    reports_disk: false,
    timeout: 5_000,
    lanes: 1,
    hanging: 0,
    hanging_first: 0,
    lucky: 0,
    has_busy_key: false,
};

/// A small call within the cluster.
pub(super) const DEMAND: Demand = Demand {
    lane: 0,
    key: 0,
    calls_service: false,
    has_busy_key: false,
    disk_time_ms: 0,
    bytes: 0,
    timeout: Duration::from_secs(5),
};

const SERVICE: Model = Model { capacity: 100_000, is_service: true, ..MODEL };

/// The fate of the calls that were made in one second.
#[derive(Clone, Copy, Debug, Default)]
struct Second {
    served: u64,
    refused_at_once: u64,
    failed_later: u64,
    slowest: u64,
}

fn at(millis: u64) -> Time {
    Time::after_start(Duration::from_millis(millis))
}

#[derive(Default)]
struct Server {
    busy_until_micros: u64,
    last_sync: std::ops::Range<u64>,
}

impl Server {
    /// Returns when a call is answered.
    fn serve(&mut self, model: Model, number: u64, now: u64) -> u64 {
        if number % 10 < model.lucky {
            return now + model.delay;
        }
        let begins_micros = self.busy_until_micros.max(now * 1_000);
        self.busy_until_micros = begins_micros + 1_000_000 / model.capacity;
        let done = self.busy_until_micros / 1_000;
        if model.syncs == 0 {
            return done + model.delay_of(number, now);
        }
        if done >= self.last_sync.start {
            let begins = done.max(self.last_sync.end);
            self.last_sync = begins..begins + model.delay_of(begins, begins);
        }
        self.last_sync.end
    }
}

impl Model {
    fn hangs(self, number: u64) -> bool {
        number % 10 < self.hanging || number <= self.hanging_first
    }

    fn disk_time_ms(self, now: u64) -> u32 {
        let sync_time = self.delay + self.jitter * 3 / 4;
        let is_known = self.reports_disk && now > self.delayed_from + sync_time;
        if is_known { (self.syncs * sync_time) as u32 } else { 0 }
    }

    fn delay_of(self, number: u64, now: u64) -> u64 {
        let seed = self.jitter_period.map_or(number, |period| now / period);
        let scrambled = seed.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        if now < self.delayed_from { 1 } else { self.delay + scrambled % (self.jitter + 1) }
    }

    /// Makes calls at one rate after the other, each for a second.
    fn run(self, rates: &[u64]) -> Vec<Second> {
        let mut run = Run {
            model: self,
            gate: Gate::default(),
            server: Server::default(),
            running: BTreeMap::new(),
            seconds: vec![Second::default(); rates.len()],
        };
        let mut number = 0;
        for now in 0..rates.len() as u64 * 1_000 + self.timeout + 100 {
            run.advance(now);
            let rate = rates.get(now as usize / 1_000).copied().unwrap_or(0);
            for _ in rate * now / 1_000..rate * (now + 1) / 1_000 {
                number += 1;
                run.make(Call { number, made: now, trips: 0 });
            }
        }
        assert!(run.gate.lanes.values().all(|lane| lane.is_idle()) && run.gate.waiting_bytes == 0);
        run.seconds
    }
}

#[derive(Clone, Copy)]
struct Call {
    number: u64,
    made: u64,
    /// How often it was sent to the server.
    trips: u64,
}

struct Run {
    model: Model,
    gate: Gate<Call>,
    server: Server,
    /// The calls at the server, by the time of their answer or their deadline.
    running: BTreeMap<u64, Vec<(Call, Permit)>>,
    seconds: Vec<Second>,
}

impl Run {
    fn second_of(&mut self, call: Call) -> &mut Second {
        &mut self.seconds[call.made as usize / 1_000]
    }

    fn make(&mut self, call: Call) {
        let demand = Demand {
            lane: (call.number % self.model.lanes) as u32,
            key: if self.model.hangs(call.number) { 0 } else { call.number as u32 },
            calls_service: self.model.is_service,
            has_busy_key: self.model.has_busy_key,
            disk_time_ms: self.model.disk_time_ms(call.made),
            bytes: 0,
            timeout: Duration::from_millis(self.model.timeout),
        };
        if let Some(permit) = self.gate.try_start(at(call.made), demand) {
            self.send(call.made, call, permit);
        } else if self.gate.enqueue(at(call.made), demand, call).is_err() {
            self.second_of(call).refused_at_once += 1;
        }
    }

    fn send(&mut self, now: u64, mut call: Call, permit: Permit) {
        call.trips += 1;
        let answered = self.server.serve(self.model, call.number, now);
        let too_late = call.made + self.model.timeout + 1;
        let end = if self.model.hangs(call.number) { too_late } else { answered.min(too_late) };
        self.running.entry(end).or_default().push((call, permit));
    }

    fn advance(&mut self, now: u64) {
        for (call, permit) in self.running.remove(&now).unwrap_or_default() {
            if now > call.made + self.model.timeout {
                self.gate.finish(at(now), permit, Ending::TimedOut);
                self.second_of(call).failed_later += 1;
            } else if call.trips < self.model.syncs {
                self.send(now, call, permit);
            } else {
                self.gate.finish(at(now), permit, Ending::Served);
                let second = self.second_of(call);
                second.served += 1;
                second.slowest = second.slowest.max(now - call.made);
            }
        }
        for turn in self.gate.poll(at(now)) {
            match turn {
                Turn::Start(call, permit, _) => self.send(now, call, permit),
                Turn::Refuse(call) => self.second_of(call).failed_later += 1,
            }
        }
    }
}

fn served(seconds: &[Second]) -> u64 {
    seconds.iter().map(|second| second.served).sum()
}

// Goal: an overloaded server keeps its rate, the excess is refused at once, and five seconds after
// the overload all calls are quick again.
#[test]
fn overload_keeps_the_rate() {
    for (capacity, lanes) in [(30, 1), (30, 3), (500, 1), (500, 12), (2_000, 3)] {
        for (delay, timeout) in [(5, 1_000), (5, 5_000), (200, 5_000)] {
            for factor in [2, 10] {
                let model = Model { capacity, delay, timeout, lanes, ..MODEL };
                let calm = vec![capacity / 2; 8];
                let seconds = model.run(&[&calm[..], &[capacity * factor; 30], &calm].concat());
                let story = format!("{model:?} at {factor} times the load: {seconds:?}");
                assert!(served(&seconds[8..38]) >= 30 * capacity * 7 / 10, "{story}");
                let late: u64 = seconds[28..38].iter().map(|second| second.failed_later).sum();
                assert!(late <= capacity * factor, "{story}");
                for second in &seconds[43..] {
                    assert_eq!(second.served, capacity / 2, "{story}");
                    assert!(second.slowest <= delay + 100, "{story}");
                }
            }
        }
    }
}

fn check_overload_with_lucky_calls(has_busy_key: bool) {
    for capacity in [10, 20] {
        let lock = Model { capacity, lucky: 2, has_busy_key, ..MODEL };
        let model = Model { delay: 20, syncs: 1, reports_disk: true, ..lock };
        let seconds = model.run(&[30 * capacity; 40]);
        let late: u64 = seconds[10..35].iter().map(|second| second.failed_later).sum();
        assert!(late <= capacity, "{late} calls fail late: {seconds:?}");
        assert!(served(&seconds[10..35]) >= 25 * capacity * 7 / 10, "{seconds:?}");
    }
}

// Goal: under overload, the few calls that find a busy key free do not let the whole flood start.
#[test]
fn lucky_calls_prove_no_room() {
    check_overload_with_lucky_calls(true);
}

#[test]
#[should_panic(expected = "calls fail late")]
fn lucky_calls_would_let_the_flood_start() {
    check_overload_with_lucky_calls(false);
}

/// Queues a burst, of which one call ends quickly in each tenth of a second while the others run on.
fn check_burst_with_lucky_calls(has_busy_key: bool) {
    let demand = Demand { has_busy_key, timeout: Duration::from_secs(3_600), ..DEMAND };
    let mut gate = Gate::default();
    for _ in 0..5_000 {
        gate.enqueue(Time::ZERO, demand, ()).expect("a burst may wait");
    }
    let mut running = Vec::new();
    for now in (0..2_000).step_by(100) {
        if let Some(latest) = running.pop() {
            gate.finish(at(now), latest, Ending::Served);
        }
        for turn in gate.poll(at(now)) {
            let Turn::Start((), permit, _) = turn else { panic!("a patient call is refused") };
            running.push(permit);
        }
    }
    assert!(running.len() <= 128, "{} calls run", running.len());
}

// Goal: nor do they let a burst start. Its calls could then no longer leave with their callers.
#[test]
fn lucky_calls_let_no_burst_start() {
    check_burst_with_lucky_calls(true);
}

#[test]
#[should_panic(expected = "calls run")]
fn lucky_calls_would_let_a_burst_start() {
    check_burst_with_lucky_calls(false);
}

// Goal: a burst that takes most of its timeout is served whole, even if all calls share a key.
#[test]
fn burst_is_not_refused() {
    for has_busy_key in [false, true] {
        for (delay, timeout) in [(5, 5_000), (200, 5_000), (5, 60_000), (800, 60_000)] {
            let calls = MODEL.capacity * timeout / 1_000 * 9 / 10;
            let model = Model { delay, timeout, has_busy_key, ..MODEL };
            let seconds = model.run(&[calls]);
            assert_eq!(served(&seconds), calls, "{model:?}: {seconds:?}");
        }
    }
}

// Goal: calls that are slow at any load are not taken for an overload.
#[test]
fn slow_service_is_not_throttled() {
    for (delay, rate) in [(300, 2_000), (900, 500), (1_500, 200), (3_000, 30)] {
        let seconds = Model { delay, ..SERVICE }.run(&[rate; 30]);
        assert_eq!(served(&seconds), 30 * rate, "{delay}: {seconds:?}");
    }
}

// Goal: the same holds if calls become slow suddenly, and if their latencies vary much.
#[test]
fn erratic_service_is_not_throttled() {
    for (jitter, jitter_period, rate) in
        [(3_000, None, 10), (3_000, None, 300), (1_000, None, 1_000), (1_000, Some(700), 1_000)]
    {
        let model = Model { delay: 100, delayed_from: 5_000, ..SERVICE };
        let seconds = Model { jitter, jitter_period, ..model }.run(&[rate; 30]);
        assert_eq!(served(&seconds), 30 * rate, "{jitter} {jitter_period:?}: {seconds:?}");
    }
}

// Goal: a disk that becomes slow is throttled only until that has proven useless.
#[test]
fn slow_disk_is_learned() {
    for delay in [200, 300, 600] {
        let model = Model { capacity: 100_000, delay, delayed_from: 5_000, ..MODEL };
        let seconds = model.run(&[1_000; 30]);
        assert_eq!(served(&seconds[15..]), 15_000, "{delay}: {seconds:?}");
    }
}

// Goal: a window does not stay small because calls that share syncs are slower than a single one.
#[test]
fn shared_syncs_are_learned() {
    for (syncs, delay) in [(1, 130), (1, 200), (1, 400), (3, 45), (3, 70), (3, 150)] {
        let model = Model { capacity: 100_000, syncs, delay, delayed_from: 5_000, ..MODEL };
        let seconds = model.run(&[500; 40]);
        assert_eq!(served(&seconds[25..]), 15 * 500, "{model:?}: {seconds:?}");
    }
}

// Goal: disks that are known to be slow or erratic cost no call.
#[test]
fn reported_disk_is_not_throttled() {
    for (syncs, delay, jitter) in [(1, 400, 0), (1, 10, 400), (1, 100, 1_400), (3, 10, 400)] {
        let disk = Model { capacity: 100_000, reports_disk: true, delayed_from: 5_000, ..MODEL };
        for has_busy_key in [false, true] {
            let model = Model { syncs, delay, jitter, has_busy_key, ..disk };
            let seconds = model.run(&[200; 40]);
            assert_eq!(served(&seconds), 40 * 200, "{model:?}: {seconds:?}");
        }
    }
}

// Goal: calls that hang do not keep the others in their lane from being served.
#[test]
fn hanging_calls_leave_room() {
    for hanging in [1, 5, 9] {
        let seconds = Model { capacity: 100_000, hanging, ..MODEL }.run(&[1_000; 20]);
        assert_eq!(served(&seconds), 20 * 100 * (10 - hanging), "{seconds:?}");
        assert!(seconds.iter().all(|second| second.slowest < 500), "{seconds:?}");
    }
}

// Goal: the same holds if the calls that hang have filled the window before the others come.
#[test]
fn stalled_lane_tries_other_keys() {
    let model = Model { capacity: 100_000, hanging_first: 1_000, ..MODEL };
    let seconds = model.run(&[1_000, 100, 100, 100, 100, 100, 100, 100]);
    assert_eq!(served(&seconds), 700, "{seconds:?}");
    assert!(seconds.iter().all(|second| second.slowest < 1_000), "{seconds:?}");
}

// Goal: a lane whose calls have hung for long serves a burst afterwards.
#[test]
fn hang_is_forgotten() {
    let model = Model { hanging_first: 400, ..MODEL };
    let seconds = model.run(&[&[20; 20][..], &[0; 8], &[1_500]].concat());
    assert_eq!(served(&seconds), 1_500, "{seconds:?}");
}

// Goal: a burst beyond the first window is served, although there is time for only one round.
#[test]
fn burst_of_slow_calls_is_not_refused() {
    let seconds = Model { delay: 3_000, ..SERVICE }.run(&[500]);
    assert_eq!(served(&seconds), 500, "{seconds:?}");
}

/// Lets a last call with this timeout wait behind a burst of patient ones, which each take a second.
/// Returns when it starts, or `None` if it is refused.
fn start_behind_burst(timeout_ms: u64) -> Option<u64> {
    let mut gate = Gate::default();
    let patient = Demand { timeout: Duration::from_secs(60), ..DEMAND };
    for _ in 0..1_000 {
        gate.enqueue(Time::ZERO, patient, "earlier").expect("a burst may wait");
    }
    let last = Demand { timeout: Duration::from_millis(timeout_ms), ..DEMAND };
    gate.enqueue(Time::ZERO, last, "last").expect("a burst may wait");
    let mut now = 0;
    loop {
        for turn in gate.poll(at(now)) {
            match turn {
                Turn::Start("last", ..) => return Some(now),
                Turn::Start(_, permit, _) => gate.finish(at(now + 1_000), permit, Ending::Served),
                Turn::Refuse(_) => return None,
            }
        }
        now += 1_000;
    }
}

// Goal: the last call of a burst needs no spare time, because no other call wants its place.
#[test]
fn last_call_of_a_burst_starts_if_it_can_end() {
    let start = start_behind_burst(60_000).expect("the call is patient");
    assert_eq!(start_behind_burst(start + 1_100), Some(start));
    assert_eq!(start_behind_burst(start + 400), None, "a hopeless call starts");
}

// Goal: a host that ticks only while calls run empties its queue, even if slow calls become quick.
#[test]
fn calls_wait_only_while_others_run() {
    let timeout = Duration::from_secs(60);
    let demand = Demand { timeout, ..DEMAND };
    let mut gate = Gate::default();
    for _ in 0..5_000 {
        gate.enqueue(Time::ZERO, demand, ()).expect("a burst may wait");
    }
    let mut now = 0;
    while gate.waiting() > 0 {
        let turns = gate.poll(at(now));
        assert!(!turns.is_empty(), "{} calls wait, and none runs", gate.waiting());
        now += if now < 1_000 { 200 } else { 1 };
        for turn in turns {
            let Turn::Start((), permit, _) = turn else { panic!("a call is refused") };
            gate.finish(at(now), permit, Ending::Served);
        }
    }
}

// Goal: the memory of waiting calls is bounded, and a full lane leaves some to the next one.
#[test]
fn waiting_calls_are_bounded() {
    let mut gate = Gate::default();
    let mut fill = |lane| {
        let bytes = (1 << 20) - CALL_BYTES;
        let demand = Demand { lane, bytes, timeout: Duration::MAX, ..DEMAND };
        (0..1_000).filter(|_| gate.enqueue(Time::ZERO, demand, ()).is_ok()).count()
    };
    assert_eq!([fill(0), fill(1), fill(2)], [256, 128, 64]);
}
