//! Shopping carts on a small Dynamo, whose node is in `../src`: `cargo run --example compose`.

mod cluster;
mod scenes;

use std::path::PathBuf;
use std::sync::Arc;

use dynamokv_compose::{Node, Result};
use dynamokv_handoff::store::Config;
use dynamokv_security::Secret;
use dynamokv_storage::{Family, LogEngine, LogOptions};

use crate::cluster::{Cluster, Machines, Name, eventually};

/// Directories of this machine, and TCP with TLS.
struct Loopback {
    data: PathBuf,
    secret: Secret,
}

impl Machines for Loopback {
    async fn start(&self, name: Name, config: Config) -> Result<Node> {
        // The last requests of a crashed node may still have its engine open.
        let directory = self.data.join(name);
        let open = async || {
            Ok(LogEngine::open(
                &directory,
                Family::CLUSTER,
                &LogOptions::default(),
            )?)
        };
        let engine = Arc::new(eventually(open).await?);

        Node::start(config, engine, Some(self.secret.clone())).await
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let machines = Loopback {
        data: directory.path().to_owned(),
        secret: Secret::create()?,
    };
    scenes::play(Cluster::new(machines)).await
}
