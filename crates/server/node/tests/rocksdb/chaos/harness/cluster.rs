//! The processes of a run, with the proxies between them and the addresses that clients know.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use dynamokv::rpc::pb::{StatusRequest, StatusResponse};
use futures_util::future::join_all;
use tempfile::TempDir;

use super::load::Directory;
use super::network::{Manner, Network};
use dynamokv_testkit::process::{Machine, Process, await_members};
use dynamokv_testkit::{Client, eventually};

/// How the nodes run.
#[derive(Debug, Clone, Default)]
pub struct Setting {
    /// Whether a proxy is in front of each node, so that the network can be cut.
    pub gates: bool,
    /// Further options of all nodes.
    pub options: Vec<String>,
}

pub struct Cluster {
    pub nodes: Vec<Process>,
    ids: Vec<String>,
    network: Option<Network>,
    setting: Setting,
    directory: Directory,
    root: TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.root.disable_cleanup(true);
            eprintln!(
                "data directories and logs stay in {}",
                self.root.path().display()
            );
        }
    }
}

impl Cluster {
    /// Starts `size` nodes. Returns when all are members and no change is open.
    pub async fn start(size: usize, setting: Setting) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            ids: Vec::new(),
            network: setting.gates.then(Network::new),
            setting,
            directory: Directory::default(),
            root: tempfile::Builder::new()
                .prefix("dynamokv-chaos-")
                .tempdir()
                .unwrap(),
        };
        for _ in 0..size {
            cluster.add().await;
        }
        await_members(&cluster.nodes).await;
        cluster
    }

    /// The addresses that clients know.
    pub fn directory(&self) -> Directory {
        Directory::clone(&self.directory)
    }

    /// The numbers of all running nodes.
    pub fn running(&self) -> Vec<usize> {
        let numbers = 0..self.nodes.len();
        numbers
            .filter(|node| self.nodes[*node].is_running())
            .collect()
    }

    pub fn client(&self, node: usize) -> Client {
        self.nodes[node].client()
    }

    pub fn id(&self, node: usize) -> &str {
        &self.ids[node]
    }

    pub fn data_directory(&self, node: usize) -> PathBuf {
        self.root.path().join(format!("n{}", node + 1))
    }

    pub async fn status(&self, node: usize) -> StatusResponse {
        self.client(node).status().await
    }

    /// Starts a new, empty node.
    pub async fn add(&mut self) {
        let node = self.nodes.len();
        let mut machine = Machine::with_log(&self.data_directory(node));
        machine.flags = vec![format!("--name=n{}", node + 1), "--log=info".to_owned()];
        machine.flags.extend_from_slice(&self.setting.options);
        if let Some(network) = &self.network {
            let gate = network.open_gate(node, machine.address()).await;
            machine.flags.push(format!("--advertise={gate}"));
        }

        self.nodes.push(machine.join(&self.nodes, &[]).await);
        self.update_gates();
        self.ids.push(self.status(node).await.node);
        self.directory.lock().insert(node, self.client(node));
    }

    /// Restarts stopped nodes at once.
    pub async fn restart(&mut self, nodes: &[usize]) {
        let all = self.nodes.iter_mut().enumerate();
        let stopped = all.filter(|(node, _)| nodes.contains(node));
        join_all(stopped.map(|(_, process)| process.restart())).await;
        self.update_gates();
    }

    /// Kills nodes at once, with `kill -9`.
    pub async fn kill(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.nodes[*node].child.start_kill().unwrap();
        }
        for node in nodes {
            self.nodes[*node].ended().await;
        }
    }

    /// Suspends a node. Returns when it answers again.
    pub async fn suspend(&self, node: usize, lasts: Duration) {
        let process = &self.nodes[node];
        process.pause().await;
        tokio::time::sleep(lasts).await;
        process.go_on().await;
        let mut admin = self.client(node).admin();
        eventually("it answers again", async || {
            admin.status(StatusRequest {}).await.is_ok()
        })
        .await;
    }

    pub fn cut(&self, island: BTreeSet<usize>, manner: Manner) {
        self.network.as_ref().expect("gates").cut(island, manner);
    }

    pub fn heal(&self) {
        self.network.as_ref().expect("gates").heal();
    }

    /// Asks a member to leave. Completes when its process has ended.
    pub async fn leave(&mut self, node: usize) {
        let client = self.client(node);
        client.leave().await;
        assert!(self.nodes[node].ended().await.success());
        self.directory.lock().remove(&node);
    }

    /// Removes a dead member.
    pub async fn remove(&mut self, node: usize) {
        let asked = self.client(self.running()[0]);
        asked.remove(self.id(node)).await;
        self.directory.lock().remove(&node);
    }

    /// The gates know the nodes by their process ids.
    fn update_gates(&self) {
        let Some(network) = &self.network else { return };
        for node in self.running() {
            network.runs_as(node, self.nodes[node].child.id().unwrap());
        }
    }
}
