//! The former run of a singleton goes on after the next one has begun.

use std::{
    pin::pin,
    sync::mpsc as blocking,
    task::{Context, Poll, Waker},
    time::Duration,
};

use consensus_actors::{Family, Sharding, prelude::*};
use tokio::sync::mpsc;

use super::{Account, Alarm, AlarmClient, HOUR, soon, splits::operate};
use crate::{nodes::founder, ports::free_address};

/// Waits without yielding, so that the node cannot cancel the task.
fn block_on<F: IntoFuture>(future: F) -> F::Output {
    let mut future = pin!(tokio::task::unconstrained(future.into_future()));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Changes states in each way, with clients that the singleton was not given. Returns the errors.
async fn change_all(alarm: &AlarmClient, bank: &Family<Account>) -> [Option<Code>; 5] {
    let pay = bank.transaction().call(bank.at("a").add(1)).call(bank.at("z").add(1));
    let errors = [
        pay.timeout("20s").commit().await.err(),
        alarm.set(HOUR).deadline("20s").await.err(),
        bank.at("a").add(1).deadline("20s").await.err(),
        bank.at("z")
            .add(1)
            .key(format!("{:?}", std::thread::current().id()))
            .deadline("20s")
            .await
            .err(),
        bank.at("y").delete().deadline("20s").await.err(),
    ];
    errors.map(|error| error.map(|error| error.code()))
}

// Goal: a paused run changes nothing through any client, also in a region that was split off later.
// Method: the first run blocks its thread until the second one has made the same calls.
#[tokio::test(flavor = "multi_thread")]
async fn paused_run_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let (report, mut reports) = mpsc::unbounded_channel();
    let mut hosted = Vec::new();
    for id in 1..=3 {
        let node = founder(id, &addresses, data.path()).http("127.0.0.1:0").start().unwrap();
        let alarm = node.host::<Alarm>("alarm").await.unwrap();
        let bank =
            node.family::<Account>("bank").groups(1).sharding(Sharding::Range).await.unwrap();
        hosted.push((node, alarm, bank));
    }
    let (_, alarm, bank) = hosted[0].clone();
    bank.at("y").add(1).deadline("30s").await.unwrap().unwrap();
    let (begin, mut runs) = mpsc::unbounded_channel();
    for (node, alarm, bank) in &hosted {
        let id = node.id();
        let own_alarm = alarm.clone();
        let bank = bank.clone();
        let begin = begin.clone();
        let report = report.clone();
        node.singleton(alarm, "job", async move |_, _| {
            let (go_on, paused) = blocking::channel();
            begin.send((id, go_on)).ok();
            if paused.recv().is_ok() {
                report.send(block_on(change_all(&own_alarm, &bank))).ok();
            }
            std::future::pending().await
        })
        .unwrap();
    }
    let (leader, former) = soon(runs.recv()).await.unwrap();
    soon(async { while alarm.client().transfer(Some(leader % 3 + 1)).await.is_err() {} }).await;
    let (_, latest) = soon(runs.recv()).await.unwrap();
    latest.send(()).unwrap();
    assert_eq!(soon(reports.recv()).await, Some([None; 5]));
    bank.at("y").add(1).await.unwrap().unwrap();
    operate(&hosted[0].0, "bank/split?at=m", "\"done\":true");

    former.send(()).unwrap();
    assert_eq!(soon(reports.recv()).await, Some([Some(Code::Fenced); 5]));
    let states = bank.scan().query(|account| account.cents()).await.unwrap().items;
    assert_eq!(states, [("a".to_owned(), 2), ("y".to_owned(), 1), ("z".to_owned(), 2)]);
    hosted.iter().for_each(|(node, ..)| node.stop());
}
