//! Takes turns with other processes at one lock. Start several of them:
//!
//! ```sh
//! dynamokv keyspace create locks --kind linearizable
//! cargo run --example lock -- --holder first
//! ```

mod lock;

use std::time::{Duration, Instant};

use clap::Parser;
use dynamokv_client::{Client, Error, Result};
use tokio::time::sleep;

use crate::lock::Lock;

/// Takes a lock again and again, and prints its fencing number.
#[derive(Parser)]
struct Options {
    /// A name that no other process uses
    #[arg(long)]
    holder: String,
    /// Addresses of nodes
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:7070")]
    node: Vec<String>,
    /// Stop after this time
    #[arg(long, default_value_t = 10)]
    seconds: u64,
}

const WORK: Duration = Duration::from_millis(10);
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let client = Client::connect(options.node).await?.in_keyspace("locks");
    let end = Instant::now() + Duration::from_secs(options.seconds);
    while Instant::now() < end {
        match Lock::try_acquire(&client, "printer", &options.holder).await {
            Ok(Some(lock)) => {
                println!("{} acquired", lock.fencing_number);
                sleep(WORK).await;
                println!("{} released", lock.fencing_number);
                while lock.release().await.is_err() && Instant::now() < end {
                    sleep(PAUSE).await;
                }
            }
            Ok(None) => {}
            Err(error @ (Error::Invalid(_) | Error::Denied(_))) => return Err(error),
            Err(error) => eprintln!("{error}"),
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
