//! Three nodes keep the highest bid for each lot. They talk over TCP and keep all on disk, so each
//! could be a process of its own.

mod folder_store;
mod tcp;

use std::path::Path;
use std::time::Duration;

use dynamokv_replication::outbox::FileStore;
use dynamokv_replication::{
    Config, Coordinator, FixedMembership, Hinted, Merge, NodeId, Options, Tracked,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpSocket;

use crate::folder_store::FolderStore;
use crate::tcp::Tcp;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Node = Coordinator<Hinted<Tracked<FolderStore>>, FixedMembership, Tcp>;

const NAMES: [&str; 3] = ["oslo", "lima", "pune"];

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct Bid(u32, String);

impl Merge for Bid {
    fn merge(&mut self, other: &Self) {
        if other > self {
            *self = other.clone();
        }
    }
}

async fn start(name: &str, root: &Path, tcp: &Tcp) -> Result<Node, Error> {
    let members = FixedMembership::new(name, NAMES, 3)?;
    let store = FolderStore::open(root.join(name).join("bids"))?;
    let hints = FileStore::open(root.join(name).join("hints"))?;
    Ok(Coordinator::open(Config::default(), members, tcp.clone(), store, hints).await?)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let root = std::env::temp_dir().join(format!("auction-{}", std::process::id()));
    let mut tcp = Tcp::default();
    // A socket refuses connections until it listens.
    let mut bind = |name| -> Result<_, Error> {
        let socket = TcpSocket::new_v4()?;
        socket.bind("127.0.0.1:0".parse()?)?;
        tcp.addresses
            .insert(NodeId::from_name(name), socket.local_addr()?);
        Ok(socket)
    };
    let at_oslo = bind("oslo")?;
    let at_lima = bind("lima")?;
    let at_pune = bind("pune")?;

    let lima = start("lima", &root, &tcp).await?;
    tokio::spawn(tcp::serve(at_lima.listen(128)?, lima.clone()));
    let oslo = start("oslo", &root, &tcp).await?;
    let serving = tokio::spawn(tcp::serve(at_oslo.listen(128)?, oslo.clone()));

    // A node with a new store first copies its keys. It can do without one of three members.
    lima.rebalance_without(&["pune"]).await?;
    oslo.rebalance_without(&["pune"]).await?;

    let bid = Bid(120, "Ada".to_owned());
    let sloppy = Options::default().sloppy();
    oslo.put_with(7_u64, bid, sloppy).await?;
    println!("the bid is accepted, although pune is down");

    serving.abort();
    let _ = serving.await;
    oslo.stop().await;
    let oslo = start("oslo", &root, &tcp).await?;
    println!("oslo has restarted; it holds {} hint", oslo.hints_waiting());

    let pune = start("pune", &root, &tcp).await?;
    tokio::spawn(tcp::serve(at_pune.listen(128)?, pune.clone()));
    pune.rebalance_without(&["oslo"]).await?;
    while oslo.hints_waiting() > 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("pune is back, and has {:?}", pune.store().store().load(7)?);
    oslo.stop().await;
    Ok(std::fs::remove_dir_all(root)?)
}
