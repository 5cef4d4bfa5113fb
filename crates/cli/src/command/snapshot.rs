//! `dynamokv snapshot`: asks one or several nodes to write a snapshot of their data directory.

use std::fmt::Write as _;

use dynamokv_rpc::pb::{NodeStatus, SnapshotRequest};
use futures_util::future::join_all;
use serde::Serialize;

use super::printed;
use crate::args::SnapshotArgs;
use crate::error::{Error, Result};
use crate::node::{Admin, Client};
use crate::output::{Ink, Screen, View, note};

const CHECK: &str = "look into the node's `snapshot-dir`: the directory appears when the snapshot is complete; use another name for the next one";

pub(super) async fn snapshot(args: &SnapshotArgs, screen: &Screen) -> Result<()> {
    let connect = &args.connect;
    let mut named = args.targets.clone();
    if args.all {
        let members = connect.admin().await?.members().await?.into_iter();
        named.extend(
            members
                .filter(|member| member.status() != NodeStatus::Left)
                .map(|member| member.node),
        );
    }

    let reach = async |address: &String| {
        let unreached = |reason| Error::NotDone(format!("cannot connect to {address}: {reason}"));
        connect.admin_of(address).await.map_err(unreached)
    };
    let admins = match (named.is_empty(), connect.nodes().count()) {
        (false, _) => join_all(named.iter().map(|name| connect.admin_named(Some(name)))).await,
        (true, 1) => vec![connect.admin().await],
        (true, _) => join_all(connect.nodes().map(reach)).await,
    };

    // All at once, so that the snapshots are of nearly one moment.
    let results = join_all(
        admins
            .into_iter()
            .map(async |admin| write(admin?, &args.name).await),
    )
    .await;

    let asked = results.len();
    let mut written = Vec::new();
    let mut failures = Vec::new();
    for result in results {
        match result {
            Ok(snapshot) => written.push(snapshot),
            Err(error) => failures.push(error),
        }
    }

    if let Some(first) = written.first().cloned() {
        printed(screen.show(&Snapshots {
            first,
            snapshots: written,
        }))?;
    }

    let Some(last) = failures.pop() else {
        return Ok(());
    };
    for failure in &failures {
        note(&format!("warning: {failure}"));
    }
    if asked > 1 {
        note(&format!(
            "warning: {} of {asked} nodes have not confirmed a snapshot",
            failures.len() + 1
        ));
    }
    Err(last)
}

async fn write(admin: Admin, name: &str) -> Result<Snapshot> {
    // A copy to another disk may take long, depending on the amount of data.
    let admin = admin.without_timeout();
    let request = SnapshotRequest {
        name: name.to_owned(),
    };
    let call = async |mut client: Client, request| client.snapshot(request).await;
    let path = admin.change(request, call, CHECK).await?.path;
    let node = admin.address;
    Ok(Snapshot { node, path })
}

/// A complete snapshot.
#[derive(Debug, Clone, Serialize)]
struct Snapshot {
    /// The address of the node that wrote it.
    node: String,
    path: String,
}

#[derive(Debug, Serialize)]
struct Snapshots {
    /// The first snapshot, whose fields JSON repeats at the top level.
    #[serde(flatten)]
    first: Snapshot,
    snapshots: Vec<Snapshot>,
}

impl View for Snapshots {
    fn human(&self, _: Ink) -> String {
        let mut text = String::new();
        for Snapshot { node, path } in &self.snapshots {
            let _ = writeln!(text, "snapshot complete: {path} on {node}");
        }
        text
    }
}
