//! The accept loop that all protocols share, and the reasons for which it closes a connection.
//!
//! Each connection takes a *slot*, one of a limited number (see `slots`), and is served by a
//! *codec*, the handler of its protocol. A *pause* is a time in which the process did not run. It
//! closes the connection, unless the codec refuses the writes that waited through it. In that case
//! a `Backlog` tracks when all such data has been read.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_security::{Caller, Guard, TlsMode};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use crate::backlog::Backlog;
use crate::certificate_watch::CertificateWatch;
use crate::{
    Codec, Connection, ConnectionSlot, ConnectionSlots, FreshStream, Freshness, Limit, Listener,
    PauseDetector, Session,
};

/// Accepts connections up to a limit, and serves each by a [`Codec`] in a task of its own.
pub struct Server {
    slots: ConnectionSlots,
    guard: Arc<Guard>,
    pauses: Option<Arc<PauseDetector>>,
}

impl Server {
    /// Creates a server without TLS that allows everything. If `connections_max` is reached, the
    /// connection that was idle for the longest time is closed for a new one.
    pub fn new(connections_max: usize) -> Self {
        Self {
            slots: ConnectionSlots::new(connections_max),
            guard: Arc::default(),
            pauses: None,
        }
    }

    /// Uses TLS and checks callers by these rules.
    #[must_use]
    pub fn guard(self, guard: Arc<Guard>) -> Self {
        Self { guard, ..self }
    }

    /// Closes all connections after a pause of this process, without reading the data that waited
    /// in them, unless the codec refuses late writes itself. The detector, if there is one, must
    /// [run](PauseDetector::run).
    #[must_use]
    pub fn close_after_pauses(self, pauses: Option<Arc<PauseDetector>>) -> Self {
        Self { pauses, ..self }
    }

    /// The limit of open connections, to read its use.
    pub fn connections(&self) -> Limit {
        self.slots.limit.clone()
    }

    /// Serves until `stop` returns a grace time. Then the listener is closed, each [`Session`] is
    /// told, and the connections that have not ended within that time are closed.
    ///
    /// Dropping the future closes every connection at once, as a crash would.
    pub async fn serve(
        self,
        listener: impl Listener,
        codec: impl Codec,
        stop: impl Future<Output = Duration>,
    ) {
        let (announce, stopping) = watch::channel(());
        let mut open = JoinSet::new();
        let grace = tokio::select! {
            biased;
            grace = stop => grace,
            never = self.accept(listener, Arc::new(codec), stopping, &mut open) => never,
        };
        // This tells every session to finish its requests.
        drop(announce);
        let ended = async { while open.join_next().await.is_some() {} };
        if tokio::time::timeout(grace, ended).await.is_err() {
            open.shutdown().await;
        }
    }

    async fn accept<L: Listener, C: Codec>(
        &self,
        mut listener: L,
        codec: Arc<C>,
        stopping: watch::Receiver<()>,
        open: &mut JoinSet<()>,
    ) -> ! {
        let refusals = Limit::new(REFUSALS_MAX, "connections are being refused");
        let needs_identity = self.guard.clients == TlsMode::Required;
        loop {
            let stream = match listener.accept().await {
                Ok(stream) => stream,
                // Usually a lack of file descriptors, so an immediate retry would only use CPU
                // time.
                Err(error) => {
                    warn!(%error, "accepting a connection failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let accepted = Freshness::now(self.pauses.clone());
            let slot = if C::WAITS_FOR_SLOT {
                Some(self.slots.wait().await)
            } else {
                self.slots.try_acquire().await
            };

            // A task that has ended keeps its memory until it is joined.
            while open.try_join_next().is_some() {}
            let caller = L::caller(&stream);
            let stream = self.guard.accept(stream, C::ALPN, caller.clone());
            let Some((slot, evicted)) = slot else {
                warn!("connection refused: the limit is reached and none is idle");
                if !C::TOO_MANY_CONNECTIONS.is_empty()
                    && let Ok(permit) = refusals.admit(1)
                {
                    open.spawn(async move {
                        let refused = refuse(stream, C::TOO_MANY_CONNECTIONS);
                        // The connection is closed in any case.
                        let _ = tokio::time::timeout(REFUSAL_WITHIN, refused).await;
                        drop(permit);
                    });
                }
                continue;
            };

            let slot = Arc::new(slot);
            slot.set_anonymous(needs_identity);
            let silent = stays_silent(caller.clone(), Arc::clone(&slot));
            // A `Freshness` without a detector never sees a pause.
            // The connection is closed at the first pause that `open_during` sees, unless
            // `reads_on`.
            let open_during = match C::OUTLASTS_PAUSES {
                true => Freshness::now(None),
                false => accepted.clone(),
            };
            let reads_on = self.pauses.is_some() && codec.refuses_late_writes();
            let backlog = reads_on.then(|| Backlog::new(&accepted));
            let stream = FreshStream::new(stream, open_during.clone())
                .in_slot(Arc::clone(&slot))
                .reporting(backlog.as_ref().map(Backlog::drained));

            let has_tls = self.guard.credentials.is_some();
            let watch =
                has_tls.then(|| CertificateWatch::new(&self.guard, &caller, stopping.clone()));
            let ending = watch.as_ref().map(CertificateWatch::ending);
            let ending = ending.unwrap_or_else(|| stopping.clone());
            let session = Session::new(caller, Arc::clone(&self.guard), slot, accepted, ending);
            let session = session.following(backlog.as_ref().map(Backlog::arrival));
            let codec = Arc::clone(&codec);
            let connection = open.spawn(async move {
                let account = session.slot().account().clone();
                let served = tokio::select! {
                    biased;
                    () = open_during.outdated(), if !reads_on => return,
                    () = silent, if needs_identity => return,
                    // The slot was taken for a new connection.
                    _ = evicted => return,
                    () = account.evicted() => return debug!("stalled connection closed"),
                    served = codec.serve(stream, session) => served,
                    // After the codec, which has then begun all requests that it has read.
                    never = follow(backlog) => never,
                };
                if let Err(error) = served {
                    debug!(%error, "connection ended");
                }
            });
            if let Some(watch) = watch {
                open.spawn(watch.run(connection));
            }
        }
    }
}

/// Runs the backlog of a connection, if it has one, and then waits for ever.
async fn follow(backlog: Option<Backlog>) -> ! {
    if let Some(backlog) = backlog {
        backlog.follow().await;
    }
    std::future::pending().await
}

/// Tells a client why its connection is closed.
async fn refuse(mut stream: impl Connection, reason: &[u8]) -> std::io::Result<()> {
    stream.write_all(reason).await?;
    stream.shutdown().await?;
    // Unread bytes would reset the connection, and the client could lose the reason.
    copy(&mut stream, &mut sink()).await.map(drop)
}

/// Completes if a new connection has neither a handshake nor any traffic in time.
async fn stays_silent(caller: Caller, slot: Arc<ConnectionSlot>) {
    tokio::time::sleep(FIRST_BYTE_WITHIN).await;
    if caller.is_encrypted() || slot.idle_for() < FIRST_BYTE_WITHIN {
        std::future::pending().await
    }
}

/// Longest silence of a new connection to a server that requires identities.
const FIRST_BYTE_WITHIN: Duration = Duration::from_secs(30);
/// Each refusal holds a file descriptor. Further connections are closed without a reason.
const REFUSALS_MAX: usize = 16;
const REFUSAL_WITHIN: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
