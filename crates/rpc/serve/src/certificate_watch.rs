//! Ends a TLS connection when the certificate of its caller expires or is denied.
//!
//! Shortly before a certificate of either side expires, the session is told to finish its requests.
//! When that of the caller has ended, the task of the connection is aborted. A session has only one
//! signal to finish, so the watch also passes on the stop of the server.

use std::future::pending;
use std::pin::Pin;

use dynamokv_security::{Caller, Guard};
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// Watches the certificate of one connection. It runs in a task of its own, so that the requests of
/// the connection do not poll its timers.
pub(crate) struct CertificateWatch {
    ended: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Tells the session to finish its requests.
    session: watch::Sender<()>,
    /// Loses its sender when the server stops.
    server: watch::Receiver<()>,
}

impl CertificateWatch {
    pub(crate) fn new(guard: &Guard, caller: &Caller, server: watch::Receiver<()>) -> Self {
        let session = watch::Sender::new(());
        let retired = session.clone();
        let retire = move || retired.send_replace(());
        Self {
            ended: Box::pin(guard.certificate_ended(caller.clone(), retire)),
            session,
            server,
        }
    }

    /// Returns what tells the session to finish. The watch ends when all of them are dropped.
    pub(crate) fn ending(&self) -> watch::Receiver<()> {
        self.session.subscribe()
    }

    pub(crate) async fn run(mut self, connection: AbortHandle) {
        let stopped = async {
            let _ = self.server.changed().await;
            self.session.send_replace(());
            // The certificate may still end while the session finishes, so the watch goes on.
            pending().await
        };
        tokio::select! {
            biased;
            () = self.session.closed() => {}
            () = self.ended => connection.abort(),
            () = stopped => {}
        }
    }
}
