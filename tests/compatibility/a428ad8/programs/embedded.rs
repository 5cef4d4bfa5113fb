//! The node of the programs of 1502b5c, once it has the features of this release.

use std::time::{Duration, Instant};

use dynamokv_client::{Client, Result};
use tokio::time::sleep;

#[path = "../../1502b5c/programs/embedded.rs"]
mod earlier;

/// Long enough for a loaded machine.
pub const WAIT: Duration = Duration::from_secs(60);

/// Runs a program on an empty node that has the switch `format-9` on.
pub async fn run(program: impl AsyncFn(Client) -> Result<()>) {
    earlier::run(async |client| {
        let began = Instant::now();
        while let Err(error) = client.set("probe").expire(WAIT).await {
            assert!(began.elapsed() < WAIT, "{error}");
            sleep(Duration::from_millis(50)).await;
        }
        program(client).await
    })
    .await;
}
