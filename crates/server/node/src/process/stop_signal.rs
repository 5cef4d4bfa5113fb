//! Signals that ask the process to stop.

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Error;

/// Receives the signals that ask this process to stop: SIGINT, SIGTERM and SIGHUP. SIGHUP does not
/// count if the process was started with it ignored, as by `nohup`, or as a service that notifies
/// systemd, where operators send it to reload.
///
/// Signals are received from the creation of this value on. Create it first: the first process of a
/// container never receives earlier ones.
#[derive(Debug)]
pub struct StopSignal {
    #[cfg(unix)]
    signals: Vec<Signal>,
}

impl StopSignal {
    /// Starts to receive signals. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Signals`] if signals cannot be received.
    #[cfg(unix)]
    pub fn new() -> Result<Self, Error> {
        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        if std::env::var_os("NOTIFY_SOCKET").is_some() {
            let hangups = signal(SignalKind::hangup()).map_err(|reason| Error::Signals { reason });
            tokio::spawn(log_hangups(hangups?));
        } else if !ignores_hangup() {
            kinds.push(SignalKind::hangup());
        }
        let signals: Result<_, _> = kinds.into_iter().map(signal).collect();
        let signals = signals.map_err(|reason| Error::Signals { reason })?;
        Ok(Self { signals })
    }

    /// Starts to receive signals. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// None on this system.
    #[cfg(not(unix))]
    pub fn new() -> Result<Self, Error> {
        Ok(Self {})
    }

    /// Completes when the process is asked to stop, or if it has been since this value was created.
    ///
    /// # Errors
    /// [`Error::Signals`] if signals cannot be received.
    #[cfg(unix)]
    pub async fn received(&mut self) -> Result<(), Error> {
        let signals = self.signals.iter_mut();
        let received = signals.map(|signal| Box::pin(signal.recv()));
        futures_util::future::select_all(received).await;
        Ok(())
    }

    /// Completes when the process is asked to stop.
    ///
    /// # Errors
    /// [`Error::Signals`] if signals cannot be received.
    #[cfg(not(unix))]
    pub async fn received(&mut self) -> Result<(), Error> {
        let interrupted = tokio::signal::ctrl_c().await;
        interrupted.map_err(|reason| Error::Signals { reason })
    }
}

#[cfg(unix)]
async fn log_hangups(mut hangups: Signal) {
    while hangups.recv().await.is_some() {
        let help = "certificates reload by themselves; restart the service to change its settings";
        tracing::warn!(help, "SIGHUP ignored");
    }
}

/// SIGHUP counts as ignored if the mask cannot be read, and so keeps its default effect.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    dynamokv_serve::system::ignores_hangup().unwrap_or(true)
}
