//! Tests with external clients that behave as no client of this framework does.

use std::{io, rc::Rc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    GroupId, ReadLevel,
    client::{Attempt, Attempted, Request},
};
use tokio::{
    task::spawn_local,
    time::{Instant, sleep, timeout},
};

use super::lean::on_three_nodes;
use crate::{
    config::constants::FRAME_BYTES_MAX,
    net::transport::{
        Dialer, Kind, client_handshake,
        framed_connection::{Event, FramedConnection},
        put_item,
    },
    testing::virtual_time::{
        machines::client_machine,
        name_list::{entry, greeting},
        network::{NodeRun, address},
        search::{name_calls::NameCaller, program::NAMES, service::Service},
    },
};

/// Connects to a node as a client that does nothing by itself.
async fn connect_raw(service: &Service, node: u64) -> FramedConnection {
    let client = NodeRun { node: client_machine(1), generation: 1 };
    let network = Dialer::new(service.machines.network.of(client), None);
    let mut stream = network.dial(&address(node).to_string()).await.expect("the node is there");
    let greeting = greeting(NAMES);
    let admitted = client_handshake::call(&mut stream, &greeting).await.expect("it answers");
    admitted.expect("it takes clients");
    FramedConnection::new(stream, FRAME_BYTES_MAX)
}

/// Writes frames until the node accepts no more, and reads nothing. Returns how many frames the
/// node accepted, and the error if the connection was closed.
async fn write_until_blocked(
    connection: &mut FramedConnection,
    requests: u64,
    request: &Request,
    time_limit: Duration,
) -> (u64, Option<io::Error>) {
    let mut taken = 0;
    let mut attempt = 0;
    loop {
        connection.write_frame(|body| {
            for _ in 0..requests {
                attempt += 1;
                let attempted = Attempted { attempt: Attempt(attempt), request: request.clone() };
                put_item(body, GroupId::named(NAMES), Kind::Request, &attempted);
            }
        });
        while connection.is_writing() {
            match timeout(time_limit, connection.next(false)).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return (taken, Some(error)),
                Err(_) => return (taken, None),
            }
        }
        taken += 1;
    }
}

// Goal: a client that sends requests and never reads is disconnected within seconds. Meanwhile, no
// other client has to wait.
#[test]
fn client_that_never_reads_is_disconnected() {
    on_three_nodes(async |service, leader, _| {
        service.machines.add(client_machine(2));
        let other = NameCaller::connect(&service, client_machine(2)).await.expect("it connects");
        let mut connection = connect_raw(&service, leader).await;
        let begun = Instant::now();
        let flooding = spawn_local(async move {
            let query = Request::Query {
                query: Bytes::from_static(b"no query"),
                level: ReadLevel::Linearizable,
            };
            write_until_blocked(&mut connection, 200, &query, Duration::from_secs(60)).await
        });
        while !flooding.is_finished() {
            let asked = Instant::now();
            assert_eq!(other.add().await, Some(Ok(())));
            assert!(asked.elapsed() < Duration::from_secs(1), "it waits for who does not read");
            sleep(Duration::from_millis(100)).await;
        }
        let (taken, ended) = flooding.await.expect("it comes to an end");
        assert!(taken > 10, "{taken}");
        ended.expect("the connection is closed");
        let took = begun.elapsed();
        assert!(took > Duration::from_secs(5) && took < Duration::from_secs(15), "{took:?}");
    });
}

// Goal: the requests of a client without an answer are limited. Beyond the limit, the node stops
// reading.
// Method: stop the leader's followers, so that no request can be answered.
#[test]
fn requests_in_flight_are_limited() {
    on_three_nodes(async |service, leader, _| {
        for follower in service.others(leader) {
            service.machines.crash(follower, true);
        }
        let mut connection = connect_raw(&service, leader).await;
        let command = Request::Propose(entry(1, 100 << 10));
        let (taken, ended) =
            write_until_blocked(&mut connection, 1, &command, Duration::from_secs(1)).await;
        assert!(ended.is_none(), "the node only stops to read: {ended:?}");
        assert!((70..=100).contains(&taken), "{taken} requests of 100 KiB are on their way");
        assert!(service.host(leader).is_some());
    });
}

// Goal: a client that sends nothing is disconnected after a while. A client that asks now and then
// where the leader is stays connected, and gets an answer each time.
#[test]
fn silent_client_is_disconnected() {
    on_three_nodes(async |service, leader, _| {
        let stays = |asks: bool| {
            let service = Rc::clone(&service);
            async move {
                let mut connection = connect_raw(&service, leader).await;
                let begun = Instant::now();
                let mut told = 0;
                while begun.elapsed() < Duration::from_secs(100) {
                    match timeout(Duration::from_secs(20), connection.next(true)).await {
                        Ok(Ok(Event::Received(_))) => told += 1,
                        Ok(Ok(Event::Written)) => {}
                        Ok(Ok(Event::Ended) | Err(_)) => break,
                        Err(_) if asks => connection.write_frame(|_| {}),
                        Err(_) => {}
                    }
                }
                (begun.elapsed(), told)
            }
        };
        let (stayed, told) = stays(false).await;
        assert!(stayed > Duration::from_secs(25) && stayed < Duration::from_secs(35), "{stayed:?}");
        assert_eq!(told, 1, "it was told on arrival where the leader is");
        let (stayed, told) = stays(true).await;
        assert!(stayed >= Duration::from_secs(100) && told >= 5, "{stayed:?}, {told}");
    });
}
