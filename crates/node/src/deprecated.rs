//! Former names, for programs that still use them.
#![allow(missing_docs)]

use std::time::Duration;

use crate::{Error, Node, Parts, StopSignal, Transport};

impl Node {
    #[deprecated(since = "0.1.0", note = "renamed to `wait_until_stable`")]
    pub async fn settled(&self, within: Duration) -> bool {
        self.wait_until_stable(within).await
    }
}

impl<T: Transport> Parts<T> {
    #[deprecated(since = "0.1.0", note = "renamed to `wait_until_stable`")]
    pub async fn settled(&self, within: Duration) -> bool {
        self.wait_until_stable(within).await
    }

    #[deprecated(since = "0.1.0", note = "renamed to `announce_stop`")]
    pub async fn say_goodbye(&self) {
        self.announce_stop().await;
    }
}

/// Completes when the process is asked to stop. Signals that came before the first poll are missed.
///
/// # Errors
/// [`Error::Signals`] if signals cannot be received.
#[deprecated(since = "0.1.0", note = "use `StopSignal`, which misses no signal")]
pub async fn asked_to_stop() -> Result<(), Error> {
    StopSignal::new()?.received().await
}
