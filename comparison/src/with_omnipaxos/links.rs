//! The links from a replica to the others: through their inboxes in the same process, or over TCP.

use std::{collections::BTreeMap, io, mem, net::TcpStream as StdTcpStream};

use omnipaxos::messages::Message;
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
};

use super::replica::Event;
use crate::{
    Result,
    durable::{Incoming, ReplicaSetup, frame},
    put::Put,
};

/// The links of a replica to the others.
#[derive(Debug)]
pub(super) struct Links(BTreeMap<u64, Link>);

/// A link, and the messages that wait to be sent.
#[derive(Debug)]
enum Link {
    InProcess(mpsc::UnboundedSender<Event>, Vec<Message<Put>>),
    Tcp(mpsc::UnboundedSender<Vec<u8>>, Vec<u8>),
}

impl Links {
    /// Creates links to replicas in this process. Their inboxes are in the order of their ids.
    pub(super) fn in_process(inboxes: &[mpsc::UnboundedSender<Event>]) -> Self {
        let link = |inbox: &mpsc::UnboundedSender<_>| Link::InProcess(inbox.clone(), Vec::new());
        Self((1..).zip(inboxes.iter().map(link)).collect())
    }

    /// Connects to the other replicas, and forwards the messages received from them to the inbox.
    ///
    /// # Errors
    /// If one of them does not listen.
    pub(super) async fn tcp(
        setup: &ReplicaSetup,
        inbox: &mpsc::UnboundedSender<Event>,
    ) -> Result<Self> {
        let mut links = BTreeMap::new();
        for (id, address) in (1..).zip(&setup.addresses) {
            if id != setup.id {
                // Every replica listens before it reports its address, so this never waits for a
                // replica to start.
                let stream = StdTcpStream::connect(address)?;
                stream.set_nonblocking(true)?;
                stream.set_nodelay(true)?;
                let (_, write) = TcpStream::from_std(stream)?.into_split();
                let (sender, waiting) = mpsc::unbounded_channel();
                tokio::spawn(send(write, waiting));
                links.insert(id, Link::Tcp(sender, Vec::new()));
            }
        }
        let listener = setup.listener.try_clone()?;
        listener.set_nonblocking(true)?;
        tokio::spawn(accept(TcpListener::from_std(listener)?, inbox.clone()));
        Ok(Self(links))
    }

    /// Adds a message to those that wait to be sent.
    ///
    /// # Panics
    /// If there is no replica with the receiver's id.
    pub(super) fn push(&mut self, message: Message<Put>) {
        let link = self.0.get_mut(&message.get_receiver());
        match link.expect("the receiver is one of the other replicas") {
            Link::InProcess(_, waiting) => waiting.push(message),
            Link::Tcp(_, waiting) => frame(&message, waiting),
        }
    }

    /// Sends all waiting messages, as one batch per replica. Messages to a replica that has ended
    /// are lost.
    pub(super) fn flush(&mut self) {
        for link in self.0.values_mut() {
            let _ = match link {
                Link::InProcess(inbox, waiting) if !waiting.is_empty() => {
                    inbox.send(Event::Messages(mem::take(waiting))).is_ok()
                }
                Link::Tcp(sender, waiting) if !waiting.is_empty() => {
                    sender.send(mem::take(waiting)).is_ok()
                }
                Link::InProcess(..) | Link::Tcp(..) => true,
            };
        }
    }
}

async fn send(mut stream: OwnedWriteHalf, mut waiting: mpsc::UnboundedReceiver<Vec<u8>>) {
    while let Some(bytes) = waiting.recv().await {
        if stream.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

async fn accept(listener: TcpListener, inbox: mpsc::UnboundedSender<Event>) -> io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(receive(stream.into_split(), inbox.clone()));
    }
}

/// Forwards the messages received over a connection until it ends. Keeps the write half open,
/// because the sender would otherwise treat the connection as lost.
async fn receive(
    (read, _write): (OwnedReadHalf, OwnedWriteHalf),
    inbox: mpsc::UnboundedSender<Event>,
) -> io::Result<()> {
    let mut incoming = Incoming::new(read);
    while incoming.wait().await? {
        let mut messages = Vec::new();
        while let Some(message) = incoming.take()? {
            messages.push(message);
        }
        if inbox.send(Event::Messages(messages)).is_err() {
            break;
        }
    }
    Ok(())
}
