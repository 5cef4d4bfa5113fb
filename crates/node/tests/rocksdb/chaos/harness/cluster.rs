//! A cluster of processes with their disks, and the operations on them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use dynamokv::rpc::pb::{RemoveRequest, StatusRequest, StatusResponse};
use tempfile::TempDir;

use super::load::Directory;
use super::network::{Manner, Network};
use dynamokv_testkit::process::{Process, command};
use dynamokv_testkit::{Client, PATIENCE, eventually, reserved_address};

/// How the nodes run.
#[derive(Debug, Clone, Default)]
pub struct Setting {
    /// Whether a proxy is in front of each node, so that the network can be cut.
    pub gates: bool,
    /// Further options of all nodes.
    pub options: Vec<String>,
}

pub struct Cluster {
    nodes: Vec<Node>,
    network: Option<Network>,
    setting: Setting,
    directory: Directory,
    folder: TempDir,
}

struct Node {
    name: String,
    /// The address that the node listens on. Clients use it.
    listen: String,
    /// The address at which other nodes reach it.
    advertised: String,
    /// The node id, once it has run.
    id: String,
    process: Option<Process>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.folder.disable_cleanup(true);
            eprintln!(
                "data directories and logs stay in {}",
                self.folder.path().display()
            );
        }
    }
}

impl Cluster {
    /// Starts `size` nodes. Returns when all are members and no change is open.
    pub async fn start(size: usize, setting: Setting) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            network: setting.gates.then(Network::new),
            setting,
            directory: Directory::default(),
            folder: tempfile::Builder::new()
                .prefix("dynamokv-chaos-")
                .tempdir()
                .unwrap(),
        };
        for _ in 0..size {
            cluster.add().await;
        }
        cluster.settle().await;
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
            .filter(|node| self.nodes[*node].process.is_some())
            .collect()
    }

    pub fn client(&self, node: usize) -> Client {
        Client::new(&self.nodes[node].listen)
    }

    pub fn id(&self, node: usize) -> &str {
        &self.nodes[node].id
    }

    pub fn data_folder(&self, node: usize) -> PathBuf {
        self.folder.path().join(&self.nodes[node].name)
    }

    pub async fn status(&self, node: usize) -> StatusResponse {
        self.client(node).status().await
    }

    /// Starts a new, empty node. The first one creates the cluster, the others join it. Returns its
    /// number.
    pub async fn add(&mut self) -> usize {
        let node = self.nodes.len();
        let seed = self.running().first().copied();
        let found = match seed {
            None => vec!["--bootstrap".to_owned()],
            Some(seed) => vec!["--seed".to_owned(), self.nodes[seed].advertised.clone()],
        };
        let listen = reserved_address();
        let advertised = match &self.network {
            Some(network) => network.open_gate(node, &listen).await,
            None => listen.clone(),
        };
        self.nodes.push(Node {
            name: format!("n{}", node + 1),
            listen,
            advertised,
            id: String::new(),
            process: None,
        });
        self.launch(node, &found).await;
        self.nodes[node].id = self.status(node).await.node;
        self.directory.lock().insert(node, self.client(node));
        node
    }

    /// Restarts a stopped node with its disk and address.
    pub async fn restart(&mut self, node: usize) {
        self.launch(node, &[]).await;
    }

    /// Restarts several nodes at once.
    pub async fn restart_all(&mut self, nodes: &[usize]) {
        let children: Vec<_> = nodes
            .iter()
            .map(|node| (*node, self.spawn(*node, &[])))
            .collect();
        for (node, child) in children {
            let process = Process::await_address(child, &self.data_folder(node)).await;
            self.nodes[node].process = Some(process);
        }
    }

    /// Kills a node with `kill -9`.
    pub async fn kill(&mut self, node: usize) {
        let mut process = self.nodes[node].process.take().expect("it runs");
        process.kill().await;
    }

    /// Kills several nodes at once.
    pub async fn kill_all(&mut self, nodes: &[usize]) {
        for node in nodes {
            let process = self.nodes[*node].process.as_mut().expect("it runs");
            process.child.start_kill().unwrap();
        }
        for node in nodes {
            self.kill(*node).await;
        }
    }

    /// Stops a node cleanly.
    pub async fn stop(&mut self, node: usize) {
        let mut process = self.nodes[node].process.take().expect("it runs");
        assert!(process.terminate().await.success());
    }

    /// Deletes the disk of a stopped node.
    pub fn lose_disk(&mut self, node: usize) {
        assert!(self.nodes[node].process.is_none());
        std::fs::remove_dir_all(self.data_folder(node)).unwrap();
    }

    /// Suspends a node. Returns when it answers again: for a moment after a pause, it closes all
    /// connections unread, new ones too.
    pub async fn suspend(&self, node: usize, lasts: Duration) {
        let process = self.nodes[node].process.as_ref().expect("it runs");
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
        let mut process = self.nodes[node].process.take().expect("it runs");
        let ended = tokio::time::timeout(PATIENCE, process.child.wait()).await;
        assert!(ended.expect("it leaves").unwrap().success());
        self.directory.lock().remove(&node);
    }

    /// Removes a dead member.
    pub async fn remove(&mut self, node: usize) {
        let asked = self.client(self.running()[0]);
        let remove = RemoveRequest {
            node: self.id(node).to_owned(),
            ..RemoveRequest::default()
        };
        asked.admin().remove(remove).await.unwrap();
        self.directory.lock().remove(&node);
    }

    /// Waits until the running nodes are the members, consider each other live, and no change is
    /// open.
    pub async fn settle(&self) {
        let running = self.running();
        let ids: BTreeSet<&str> = running.iter().map(|node| self.id(*node)).collect();
        for node in &running {
            let client = self.client(*node);
            eventually("all are members and live", async || {
                let ring = client.ring(None).await;
                let members = ring.shares.iter().map(|share| share.node.as_str());
                let live = self.status(*node).await.nodes_live as usize;
                members.collect::<BTreeSet<_>>() == ids
                    && ring.open.is_none()
                    && live == running.len()
            })
            .await;
        }
    }

    async fn launch(&mut self, node: usize, more: &[String]) {
        let child = self.spawn(node, more);
        let process = Process::await_address(child, &self.data_folder(node)).await;
        self.nodes[node].process = Some(process);
    }

    fn spawn(&self, node: usize, more: &[String]) -> tokio::process::Child {
        let data = self.data_folder(node);
        let log = self.data_folder(node).with_extension("log");
        let about = &self.nodes[node];
        let named = BTreeMap::from([
            ("--data-dir", data.to_str().unwrap()),
            ("--listen", &about.listen),
            ("--advertise", &about.advertised),
            ("--name", &about.name),
            ("--log", "info"),
        ]);
        let mut args: Vec<&str> = named
            .into_iter()
            .flat_map(|(key, value)| [key, value])
            .collect();
        args.extend(self.setting.options.iter().map(String::as_str));
        args.extend(more.iter().map(String::as_str));
        let log = File::options().create(true).append(true).open(log).unwrap();
        let child = command(&args).stderr(Stdio::from(log)).spawn().unwrap();
        if let (Some(network), Some(pid)) = (&self.network, child.id()) {
            network.runs_as(node, pid);
        }
        child
    }
}
