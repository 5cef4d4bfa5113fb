//! The time until a rival gets a lock that is not renewed.

use std::time::{Duration, Instant};

use dynamokv_client::{Client, Error};

use crate::Result;

/// Returns the seconds from the holder's request to the rival's success, for three locks.
pub(crate) async fn takeovers(holder: &Client, rival: &Client) -> Result<[f64; 3]> {
    let [a, b, c] = ["lock-a", "lock-b", "lock-c"].map(|key| takeover(holder, rival, key));
    Ok(tokio::try_join!(a, b, c)?.into())
}

async fn takeover(holder: &Client, rival: &Client, key: &'static str) -> Result<f64> {
    let asked = Instant::now();
    holder.with_ttl(TTL)?.create(key, "holder").await?;
    loop {
        match rival.with_ttl(TTL)?.create(key, "rival").await {
            Ok(_) => return Ok(asked.elapsed().as_secs_f64()),
            Err(Error::VersionDiffers { .. }) if asked.elapsed() < 3 * TTL => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

const TTL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(10);
