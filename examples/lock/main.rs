//! Takes turns with other processes at one lock. Start several of them:
//!
//! ```sh
//! dynamokv keyspace create locks --kind linearizable
//! cargo run --example lock -- --holder first
//! ```

use std::time::Duration;

use clap::Parser;
use dynamokv_client::{Client, Lock, Result};
use tokio::time::{Instant, sleep, timeout_at};

/// Takes a lock again and again, and prints its fencing number.
#[derive(Parser)]
struct Options {
    /// The name that readers of the key see
    #[arg(long)]
    holder: String,
    /// Addresses of nodes
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:7070")]
    node: Vec<String>,
    /// Stop after this time
    #[arg(long, default_value_t = 10)]
    seconds: u64,
}

/// The lock of a holder that has died is free after this time.
const TTL: Duration = Duration::from_secs(30);
const WORK: Duration = Duration::from_millis(10);
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let client = Client::connect(options.node).await?.in_keyspace("locks");
    let end = Instant::now() + Duration::from_secs(options.seconds);
    while Instant::now() < end {
        let turn = Lock::acquire(&client, "printer", options.holder.clone(), TTL);
        let Ok(lock) = timeout_at(end, turn).await else {
            break;
        };
        let lock = lock?;
        println!("{} acquired", lock.fencing_number());
        tokio::select! {
            () = sleep(WORK) => println!("{} released", lock.fencing_number()),
            () = lock.lost() => println!("{} lost", lock.fencing_number()),
        }
        if let Err(error) = lock.release().await {
            eprintln!("{error}");
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
