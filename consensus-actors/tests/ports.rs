//! Loopback ports for the servers of a test.

use std::net::{TcpListener, TcpStream};

/// Returns a port on which a server can listen, also again after a restart.
///
/// A connection to the port stays open until the process ends. So the kernel gives the port neither
/// to another test nor to an outgoing connection. Servers set `SO_REUSEADDR`, and can still bind it.
pub(crate) fn free_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("it is bound");
    let near = TcpStream::connect(address).expect("it listens");
    std::mem::forget((near, listener.accept().expect("a connection waits")));
    address.port()
}

pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
