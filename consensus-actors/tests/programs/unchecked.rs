//! Prints why its state is not hosted. `tests/ui.rs` compiles it without overflow checks.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Till {
    cents: u64,
}

#[replicated]
impl Till {
    #[command]
    fn add(&mut self, cents: u64) {
        self.cents += cents;
    }
}

fn main() {
    let node = Node::builder().found_if_empty().start().unwrap();
    let mut hosting = pin!(node.host::<Till>("till").into_future());
    // The program has no runtime.
    let hosted = loop {
        match hosting.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(hosted) => break hosted,
            Poll::Pending => std::thread::yield_now(),
        }
    };
    println!("{}", hosted.err().expect("hosting fails").message());
}
