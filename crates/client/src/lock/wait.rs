//! Waits until the key of a lock has no value, by a watch or else by polling.
//!
//! The watch is *in turn*: a node tells only its oldest waiter that the key is free, and the next
//! one if no write follows. So the waiters do not all race for the lock at once.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Response;
use tokio::time::{Instant, sleep};

use crate::watch::WAIT;
use crate::{Client, Context, Error, Result, Transport};

const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const OVERLOAD_PAUSE_MIN: Duration = Duration::from_millis(500);
/// Time after a failed watch for which the key is polled.
const POLL_FOR: Duration = Duration::from_secs(1);

/// Watches the key, and polls it while that fails: nodes at their limit of waiters still answer
/// reads.
pub(super) async fn until_free<T: Transport>(client: &Client<T>, key: &Bytes) -> Result<()> {
    while let Err(error) = watch(client, key).await {
        tracing::debug!(%error, "watching a lock failed");
        let pause_min = match error {
            Error::Overloaded(_) => OVERLOAD_PAUSE_MIN,
            _ => POLL_PAUSE_MIN,
        };
        if poll(client, key, pause_min).await? {
            break;
        }
    }
    Ok(())
}

pub(super) async fn is_free<T: Transport>(client: &Client<T>, key: &Bytes) -> Result<bool> {
    Ok(client.read(key.clone(), &Context::new()).await?.is_empty())
}

async fn watch<T: Transport>(client: &Client<T>, key: &Bytes) -> Result<()> {
    let mut token = Bytes::new();
    loop {
        let read = client.get_request(key.clone());
        let in_turn = true;
        let watched = client.wait_for_change(read, token, WAIT, in_turn).await?;

        match watched.changed {
            Some(Response::Values(state)) if state.values.is_empty() => return Ok(()),
            _ => token = watched.token,
        }
    }
}

/// Returns whether the key was found free within [`POLL_FOR`].
async fn poll<T: Transport>(client: &Client<T>, key: &Bytes, pause_min: Duration) -> Result<bool> {
    let began = Instant::now();
    while began.elapsed() < POLL_FOR {
        let jitter = client.shared.state.lock().random.f64();
        sleep(pause_min.mul_f64(1.0 + jitter)).await;

        match is_free(client, key).await {
            Ok(true) => return Ok(true),
            Err(error) if !error.is_transient() => return Err(error),
            Ok(false) | Err(_) => {}
        }
    }
    Ok(false)
}
