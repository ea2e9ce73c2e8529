//! Clients with more open connections than a node can have open files.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use crate::{
    cluster::Cluster,
    http::{self, Http},
    process::{eventually, throughout},
};

const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Sends a request over a connection that stays open. Returns the status line and the rest of the
/// response.
fn ask(stream: &mut TcpStream, path: &str) -> Option<String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = [0; 4 << 10];
    let length = stream.read(&mut answer).ok().filter(|length| *length > 0)?;
    Some(String::from_utf8_lossy(&answer[..length]).into_owned())
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the node listens");
    stream.set_read_timeout(Some(Duration::from_millis(300))).expect("a time above zero");
    stream
}

// Goal: if clients open too many connections, new ones are refused, some with an error message. The
// node continues to serve the existing ones, and accepts new ones after others are closed.
// Method: a node with a limit of 128 open files, and 120 clients that each send a request.
#[test]
fn too_many_connections_are_refused() {
    let mut cluster = Cluster::prepare(1);
    cluster.start_node_with_files(1, 128);
    cluster.await_ready();
    let address = cluster.http(1);
    let mut early = connect(address);
    assert!(ask(&mut early, "/livez").is_some_and(|answer| answer.contains("200 OK")));
    let mut served = 0;
    let mut refusals = Vec::new();
    let mut clients = Vec::new();
    for _ in 0..120 {
        let mut client = connect(address);
        match ask(&mut client, "/v1/groups") {
            Some(answer) if answer.contains("200 OK") => served += 1,
            Some(answer) => refusals.push(answer),
            // The connection waits to be accepted.
            None => break,
        }
        clients.push(client);
    }
    assert!((40..100).contains(&served), "{served} are served");
    assert!(
        refusals.iter().all(|refusal| refusal.contains("429") && refusal.contains("CX110")),
        "{refusals:?}"
    );
    assert!(!refusals.is_empty());
    assert!(ask(&mut early, "/livez").is_some_and(|answer| answer.contains("200 OK")));
    assert!(cluster.process(1).ended().is_none());
    clients.clear();
    eventually("there are places again", TIME_LIMIT, || {
        Http::new().get(address, "/v1/groups", &[]).ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(http::add(address, 5), 5);
    throughout("the node runs", Duration::from_millis(300), || {
        cluster.process(1).ended().is_none()
    });
}
