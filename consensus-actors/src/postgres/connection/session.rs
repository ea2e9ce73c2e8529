//! One connection to a server, and the task that reads and writes its socket.

use std::{
    future::poll_fn,
    ops::{Deref, DerefMut},
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::{BoxFuture, join};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    runtime::Handle,
    sync::oneshot,
    time::{sleep, timeout},
};
use tokio_postgres::{
    AsyncMessage, Client, Config, Error, Socket,
    error::{DbError, Severity},
    tls::{MakeTlsConnect, TlsConnect},
};

use super::transaction_watch::{MARK, TransactionWatch};
use crate::base::runtime::spawn_on;

/// How long a dropped connection may take to end its session properly. If it takes longer, a statement
/// is probably still running, and would keep its locks.
const CLOSE_TIME_LIMIT: Duration = Duration::from_millis(100);

/// How long the server may take to cancel a statement. Then the socket is closed anyway.
const CANCEL_TIME_LIMIT: Duration = Duration::from_secs(10);

/// A connection to a database, which dereferences to a client of [`tokio_postgres`].
///
/// Dropping it cancels its statement and closes its socket, even if the server hangs. If the server
/// stops waiting for its synchronous standby during a commit, the connection closes, so that the
/// commit returns an error.
pub(crate) struct Session {
    client: Client,
    watch: TransactionWatch,
    /// Its drop ends the task of the socket.
    _in_use: oneshot::Sender<()>,
}

impl Session {
    pub(crate) fn transaction_watch(&self) -> TransactionWatch {
        self.watch.clone()
    }
}

impl Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl DerefMut for Session {
    fn deref_mut(&mut self) -> &mut Client {
        &mut self.client
    }
}

/// A library for TLS, without its type.
pub(crate) trait Connector: Send + Sync {
    /// Opens a connection, whose task runs on the caller's runtime.
    fn connect<'a>(&'a self, config: &'a Config) -> BoxFuture<'a, Result<Session, Error>>;
}

impl<T> Connector for T
where
    T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
    T::Stream: Send,
    T::TlsConnect: Send,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    fn connect<'a>(&'a self, config: &'a Config) -> BoxFuture<'a, Result<Session, Error>> {
        Box::pin(async move {
            let (client, socket) = config.connect(self.clone()).await?;
            let (in_use, dropped) = oneshot::channel();
            let unused = async {
                dropped.await.ok();
                sleep(CLOSE_TIME_LIMIT).await;
            };
            let token = client.cancel_token();
            let tls = self.clone();
            let watch = TransactionWatch::default();
            let serving = serve(socket, watch.clone());
            spawn_on(&Handle::current(), async move {
                let mut serving = pin!(serving);
                tokio::select! {
                    biased;
                    () = &mut serving => return,
                    () = unused => {}
                }
                // A pooler passes the request on only while the socket is open.
                timeout(CANCEL_TIME_LIMIT, join(token.cancel_query(tls), serving)).await.ok();
            });
            Ok(Session { client, watch, _in_use: in_use })
        })
    }
}

/// Carries out what the client requests. If the connection is lost, the client reports that.
async fn serve(
    mut socket: tokio_postgres::Connection<Socket, impl AsyncRead + AsyncWrite + Unpin>,
    watch: TransactionWatch,
) {
    let mut poll_message = |cx: &mut Context<'_>| {
        let was_marked = socket.parameter(MARK) == Some("on");
        let polled = socket.poll_message(cx);
        let has_transaction_ended = was_marked && socket.parameter(MARK) == Some("off");
        if has_transaction_ended && watch.disarm() { Poll::Ready(None) } else { polled }
    };
    while let Some(Ok(message)) = poll_fn(&mut poll_message).await {
        let AsyncMessage::Notice(notice) = message else { continue };
        if is_about_unconfirmed_commit(&notice) {
            tracing::warn!(
                "the database has stopped waiting for its synchronous standby, so a commit does \
                 not count as durable yet; check the standby"
            );
            // The server's next message reports success, and must not reach the client.
            return;
        }
        tracing::debug!("the database says: {notice}");
    }
}

/// This warning has no code of its own, and its text is translated. So the source file identifies it.
fn is_about_unconfirmed_commit(notice: &DbError) -> bool {
    notice.parsed_severity() == Some(Severity::Warning) && notice.file() == Some("syncrep.c")
}
