//! A *line* queues the watches that wait for a key to become free (have no value), as the waiters
//! of a lock do, so that they do not all race for it.
//!
//! Only the oldest one reads, so the others cost nothing. It leaves the line with the *offer* of
//! the free key. The next one gets the same offer only if the key has not been written for
//! [`OFFER`], since the first caller may have gone. The callers' compare-and-set still decides.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

/// How long one caller alone knows that the key is free.
const OFFER: Duration = Duration::from_millis(50);

/// The queue is that of the mutex, which is fair, and which a dropped watch leaves.
#[derive(Default)]
pub(super) struct Line(Mutex<Option<Offer>>);

struct Offer {
    /// The version of the free key. It tells a key that is still free from one that is free again,
    /// even if no read saw its holder.
    version: u64,
    made: Instant,
}

/// The first place of a line, until this is dropped.
pub(super) struct Front<'a>(MutexGuard<'a, Option<Offer>>);

impl Line {
    /// Waits until all older watches have left.
    pub(super) async fn reach_front(&self) -> Front<'_> {
        Front(self.0.lock().await)
    }
}

impl Front<'_> {
    /// Takes the offer of the key, which is free at this version.
    ///
    /// # Errors
    /// The time for which the offer still belongs to an earlier watch.
    pub(super) fn take_offer(&mut self, version: u64) -> Result<(), Duration> {
        let earlier = self.0.as_ref().filter(|offer| offer.version == version);
        let left = earlier.and_then(|offer| OFFER.checked_sub(offer.made.elapsed()));
        if let Some(left) = left.filter(|left| !left.is_zero()) {
            return Err(left);
        }

        let made = Instant::now();
        *self.0 = Some(Offer { version, made });
        Ok(())
    }
}
