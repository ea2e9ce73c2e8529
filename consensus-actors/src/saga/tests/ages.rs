//! Tests of the ages in requests, by which participants forget sagas.

use super::*;

/// Generates random numbers, the same ones for the same seed.
struct Draw(u64);

impl Draw {
    fn below(&mut self, limit: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }
}

// Goal: a request reports that the sagas before a place have ended only when that is durable,
// because the next executor may have to continue them. In the end it does report it.
// Method: the requests of sagas are answered, lost and repeated in any order, while writes are in
// flight for varying times.
#[test]
fn end_of_a_saga_is_reported_only_when_durable() {
    let mut latest = 0;
    for seed in 0..200 {
        let mut setup = Setup::new(true);
        let mut draw = Draw(seed);
        for number in 1..5 {
            assert_eq!(setup.begin(SagaId(number), draw.below(3) == 0), Reply::Begun(Ok(())));
        }
        let mut executor = setup.claim();
        let mut asked = Vec::new();
        let mut writing = false;
        for _ in 0..400 {
            for attempt in executor.take_attempts() {
                let Age { place, oldest } = attempt.cx.request().age;
                assert!(place >= oldest);
                latest = oldest.0.max(latest);
                for before in (1..oldest.0).map(|number| SagaId(u128::from(number))) {
                    let standing = setup.standing(before);
                    let has_ended = matches!(standing, Standing::Ended(_));
                    assert!(has_ended, "seed {seed}: {before:?} is {standing:?}");
                }
                asked.push(attempt);
            }
            match draw.below(4) {
                0 if writing => {
                    executor.handle_written(setup.now);
                    writing = false;
                }
                0 => {
                    if let Some(facts) = executor.next_write() {
                        // The executor learns only later that its write is durable.
                        assert_eq!(setup.write(executor.epoch, facts), Ok(()));
                        writing = true;
                    }
                }
                1 => {
                    setup.now = setup.now + Duration::from_millis(500);
                    executor.tick(setup.now);
                }
                _ if asked.is_empty() => {}
                lost => {
                    let attempt = asked.remove(draw.below(asked.len()));
                    let call = attempt.call.clone();
                    let mut outcome = setup.run(attempt);
                    if lost == 2 && draw.below(3) == 0 {
                        outcome = AttemptOutcome::Unknown;
                    }
                    executor.handle_reply(&call, outcome, setup.now);
                }
            }
        }
    }
    assert_eq!(latest, 4, "the last saga outlives the others in some run");
}
