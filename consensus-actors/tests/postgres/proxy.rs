//! A proxy between a node and the database that cuts a connection at a chosen message.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    net::{TcpListener, TcpStream, UnixStream},
};
use tokio_postgres::{Config, config::Host};

/// How a connection is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The server does not get the message.
    Request,
    /// The server gets the message, but its reply is lost.
    Reply,
}

/// Decides for each message of the node whether the connection is cut there.
pub(crate) type Rule = Arc<dyn Fn(&[u8]) -> Option<Cut> + Send + Sync>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Starts a proxy for this database on loopback, and returns its port.
pub(crate) async fn start(database: &Config, rule: Rule) -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let database = database.clone();
    tokio::spawn(async move {
        while let Ok((node, _)) = listener.accept().await {
            let server = connect(&database).await;
            let rule = Arc::clone(&rule);
            // An error ends the connection, as a cut does.
            tokio::spawn(async move { forward(node, server?, rule).await });
        }
    });
    port
}

async fn connect(database: &Config) -> io::Result<Box<dyn Stream>> {
    let port = database.get_ports().first().copied().unwrap_or(5432);
    Ok(match database.get_hosts().first().expect("a host") {
        Host::Tcp(host) => Box::new(TcpStream::connect((host.as_str(), port)).await?),
        Host::Unix(directory) => Box::new(UnixStream::connect(socket(directory, port)).await?),
    })
}

fn socket(directory: &Path, port: u16) -> std::path::PathBuf {
    directory.join(format!(".s.PGSQL.{port}"))
}

async fn forward(node: TcpStream, server: Box<dyn Stream>, rule: Rule) -> io::Result<()> {
    let (mut node, mut to_node) = node.into_split();
    let (mut from_server, mut server) = split(server);
    let is_lost = AtomicBool::new(false);
    let requests = async {
        let mut has_type = false;
        while let Ok(message) = read_message(&mut node, has_type).await {
            let cut = rule(&message).filter(|_| has_type);
            has_type = true;
            if cut == Some(Cut::Request) {
                return Ok(cut);
            }
            is_lost.fetch_or(cut == Some(Cut::Reply), Ordering::Relaxed);
            server.write_all(&message).await?;
            if cut.is_some() {
                break;
            }
        }
        // The server carries out what it has received, and then ends the session.
        server.shutdown().await?;
        io::Result::Ok(None)
    };
    let replies = async {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let length = from_server.read(&mut buffer).await?;
            if length == 0 {
                return io::Result::Ok(());
            }
            if !is_lost.load(Ordering::Relaxed) {
                to_node.write_all(&buffer[..length]).await?;
            }
        }
    };
    tokio::pin!(replies);
    tokio::select! {
        done = &mut replies => return done,
        cut = requests => if cut?.is_some() { return Ok(()) },
    }
    replies.await
}

/// Reads a message: its type, unless it is the first one, its length, and its content.
async fn read_message(from: &mut (impl AsyncRead + Unpin), has_type: bool) -> io::Result<Vec<u8>> {
    let start = usize::from(has_type);
    let mut message = vec![0; start + 4];
    from.read_exact(&mut message).await?;
    let length = u32::from_be_bytes(message[start..].try_into().unwrap()) as usize;
    message.resize(start + length, 0);
    from.read_exact(&mut message[start + 4..]).await?;
    Ok(message)
}
