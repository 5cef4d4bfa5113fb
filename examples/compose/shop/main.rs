//! Shopping carts on a small Dynamo, whose node is in `../src`: `cargo run --example compose`.

mod cart;
mod cluster;
mod scenes;

use dynamokv_compose::{Result, Tcp};
use dynamokv_storage::{Family, LogEngine, LogOptions};

use crate::cluster::Cluster;

#[tokio::main]
async fn main() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().to_owned();
    let options = LogOptions::default();

    // Any other `Engine`, and any other `Transport`, takes the place of one of these lines.
    let engine = move |name| LogEngine::open(data.join(name), Family::CLUSTER, &options);
    let transport = Tcp;

    scenes::play(Cluster::new(engine, transport)).await
}
