//! The order of the commands to a key that moves.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use super::run;
use crate::{
    base::runtime::join_all,
    config::sharding::Sharding,
    testing::virtual_time::search::{
        callers::account, observer::await_hand_over, operator::split_at, plan::Plan,
        rest::eventually,
    },
};

// Goal: many commands that are in flight while their key moves all succeed, soon and in order.
// Method: they begin with the hand-over, one in each millisecond, and do not share entries.
#[test]
fn commands_follow_their_key_in_order() {
    run(Plan { sharding: Sharding::Range, ..Plan::calm(3) }, async |service, _| {
        let key = service.keys().pop().expect("the plan has keys");
        let host = service.await_host(1).await;
        let account = Rc::new(account(&service, &host.handles.families, key));
        let (_, root_token) = account.end().token().await.expect("the cluster serves");

        let caller = Rc::clone(&account);
        let send_all = async move {
            let send = async |id: u64| {
                sleep(Duration::from_millis(id)).await;
                caller.note(id).deadline("2s").await.map(|receipt| receipt.position)
            };
            join_all((1..=500).map(send)).await
        };
        let commands = async {
            await_hand_over(&service).await;
            host.process.run(send_all).await
        };
        let ((), positions) = tokio::join!(split_at(&service, &host, key), commands);
        assert_eq!(positions, Some(Vec::from_iter((1..=500).map(Ok))));

        eventually("the move of the key", async || {
            let (_, token) = account.end().token().await.map_err(|error| error.to_string())?;
            let has_moved = token.group() != root_token.group();
            has_moved.then_some(()).ok_or_else(|| "the root has the key".to_owned())
        })
        .await;
    });
}
