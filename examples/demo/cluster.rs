//! The nodes of the demo with their disks and names.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use dynamokv::rpc::pb;
use dynamokv::storage::Engine;
use dynamokv::{EngineKind, Node, NodeConfig};
use dynamokv_testkit::{
    RunningNode, loopback, make_patient, memory, patient_clock, reserved_address,
};
use tempfile::TempDir;

use crate::client::Client;
use crate::network::{CutOff, Plug};
use crate::stage::Failure;

/// All nodes that were ever started, including killed ones. Dropping it kills the rest and deletes
/// their folders.
pub(crate) struct Cluster {
    engine: EngineKind,
    machines: BTreeMap<String, Machine>,
    /// Display names by node id.
    names: BTreeMap<String, String>,
    cut_off: CutOff,
    /// Last, so that the nodes have stopped when it is deleted.
    folder: TempDir,
}

/// A node, and what remains of it after a kill.
struct Machine {
    disk: Disk,
    address: String,
    client: Client,
    process: Option<RunningNode>,
}

#[derive(Clone)]
struct Disk {
    folder: PathBuf,
    /// Used by the memory engine instead of the folder.
    memory: Option<Arc<dyn Engine>>,
}

impl Cluster {
    pub(crate) fn new(engine: EngineKind) -> std::io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("dynamokv-demo-")
            .tempdir()?;
        Ok(Self {
            engine,
            machines: BTreeMap::new(),
            names: BTreeMap::new(),
            cut_off: CutOff::default(),
            folder,
        })
    }

    /// Describes to the reader how the nodes run.
    pub(crate) fn described(&self) -> String {
        let disk = if self.engine == EngineKind::Memory {
            "a memory engine as its disk, which outlives a kill".to_owned()
        } else {
            format!("its own data under {}", self.folder.path().display())
        };
        format!(
            "Real nodes in one process; each has its own gRPC server, its own gossip, and {disk}."
        )
    }

    /// Starts a new node, which joins through `seed` or creates a cluster.
    pub(crate) async fn start(&mut self, name: &str, seed: Option<&str>) -> Result<(), Failure> {
        let seed = seed.map(|seed| self.address(seed)).transpose()?;
        let mut config = loopback(name, seed);
        config.listen = reserved_address();
        let disk = Disk {
            folder: self.folder.path().join(name),
            memory: (self.engine == EngineKind::Memory).then(memory),
        };
        self.boot(name, disk, config).await
    }

    /// Kills a running node. The other nodes are not informed, and writes that were not synced are
    /// lost.
    pub(crate) async fn kill(&mut self, name: &str) {
        if let Some(process) = self
            .machines
            .get_mut(name)
            .and_then(|machine| machine.process.take())
        {
            process.kill().await;
        }
    }

    /// Restarts a killed node with the same disk and address, and without seeds.
    pub(crate) async fn restart(&mut self, name: &str) -> Result<(), Failure> {
        let machine = self.machine(name)?;
        let mut config = loopback(name, None);
        config.listen.clone_from(&machine.address);
        // Its disk names the cluster and the other nodes.
        config.bootstrap = false;
        self.boot(name, machine.disk.clone(), config).await
    }

    /// Cuts the network between these nodes and all others. Clients reach both sides.
    pub(crate) fn cut_off(&self, names: &[&str]) -> Result<(), Failure> {
        let addresses = names
            .iter()
            .map(|name| self.address(name).map(str::to_owned));
        *self.cut_off.lock() = addresses.collect::<Result<_, _>>()?;
        Ok(())
    }

    pub(crate) fn address(&self, name: &str) -> Result<&str, Failure> {
        Ok(&self.machine(name)?.address)
    }

    /// The client of a node.
    pub(crate) fn node(&self, name: &str) -> Result<&Client, Failure> {
        Ok(&self.machine(name)?.client)
    }

    /// The clients of all running nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Client> {
        self.machines
            .values()
            .filter(|machine| machine.process.is_some())
            .map(|machine| &machine.client)
    }

    /// Returns the first `count` keys among `prefix:1`, `prefix:2`, ... whose replicas match
    /// `wanted`.
    pub(crate) async fn keys(
        &self,
        prefix: &str,
        count: usize,
        wanted: impl Fn(&Place) -> bool,
    ) -> Result<Vec<Place>, Failure> {
        let mut found = Vec::new();
        for number in 1..=KEYS_TRIED {
            let place = self.locate(&format!("{prefix}:{number}")).await?;
            if wanted(&place) {
                found.push(place);
                if found.len() == count {
                    return Ok(found);
                }
            }
        }
        let seen = format!("{} such keys", found.len());
        Err(Failure::new(
            format!("the ring spreads {KEYS_TRIED} keys over all nodes"),
            count,
            seen,
        ))
    }

    /// Returns the replicas of a key by display names.
    pub(crate) async fn locate(&self, key: &str) -> Result<Place, Failure> {
        let location = match self.running().next() {
            Some(node) => node.locate(key).await?,
            None => pb::KeyLocation::default(),
        };
        let named = |ids: &[String]| ids.iter().map(|id| self.named(id)).collect();
        Ok(Place {
            key: key.to_owned(),
            owners: named(&location.owners),
            fallbacks: named(&location.fallbacks),
        })
    }

    /// Replaces node ids in a text by display names.
    pub(crate) fn named(&self, text: &str) -> String {
        self.names
            .iter()
            .fold(text.to_owned(), |text, (id, name)| text.replace(id, name))
    }

    /// Describes which node answered what.
    pub(crate) fn answers(&self, answers: &[pb::Answer]) -> String {
        let said = answers.iter().map(|answer| {
            let did = match answer.kind() {
                pb::AnswerKind::Replica => "replica".to_owned(),
                pb::AnswerKind::Holder => format!("holds it for {}", answer.stands_for),
                pb::AnswerKind::Fallback if answer.reason.is_empty() => {
                    "stands in with a hint".to_owned()
                }
                pb::AnswerKind::Fallback => format!("stands in, but {}", answer.reason),
                pb::AnswerKind::Failed => {
                    let cause = answer.reason.rsplit(": ").next().unwrap_or_default();
                    format!("failed: {cause}")
                }
                pb::AnswerKind::Down => "down, not asked".to_owned(),
                pb::AnswerKind::Silent => "not yet answered".to_owned(),
                pb::AnswerKind::Unspecified => answer.reason.clone(),
            };
            self.named(&format!("{} ({did})", answer.node))
        });
        said.collect::<Vec<_>>().join(", ")
    }

    /// Kills all nodes.
    pub(crate) async fn stop(&mut self) {
        for machine in self.machines.values_mut() {
            if let Some(process) = machine.process.take() {
                process.kill().await;
            }
        }
    }

    async fn boot(
        &mut self,
        name: &str,
        disk: Disk,
        mut config: NodeConfig,
    ) -> Result<(), Failure> {
        config.cluster = "demo".to_owned();
        config.engine = self.engine;
        // A tenth of the default, so that the demo does not have to wait for gossip.
        config.gossip_interval_ms = 100;
        make_patient(&mut config);
        config.data_dir.clone_from(&disk.folder);

        let plug = Plug {
            own: config.listen.clone(),
            cut_off: Arc::clone(&self.cut_off),
        };
        let mut node = Node::builder(config).pause_clock(patient_clock());
        if let Some(memory) = &disk.memory {
            node = node.engine(Arc::clone(memory));
        }
        let started = RunningNode::start_by(node.start_over(plug), THREADS).await;
        let process = started
            .map_err(|reason| Failure::new(format!("{name} starts"), "a running node", reason))?;
        let address = process.address().to_owned();
        let client = Client::new(name, &address)?;
        let id = client.status().await?.node;
        self.names.insert(id, name.to_owned());
        let machine = Machine {
            disk,
            address,
            client,
            process: Some(process),
        };
        self.machines.insert(name.to_owned(), machine);
        Ok(())
    }

    fn machine(&self, name: &str) -> Result<&Machine, Failure> {
        let known = || self.machines.keys().cloned().collect::<Vec<_>>().join(", ");
        self.machines
            .get(name)
            .ok_or_else(|| Failure::new(format!("{name} was started"), name, known()))
    }
}

/// The replicas of a key.
pub(crate) struct Place {
    pub(crate) key: String,
    /// The replicas, best first.
    pub(crate) owners: Vec<String>,
    /// The nodes that stand in for them, in order.
    pub(crate) fallbacks: Vec<String>,
}

impl Place {
    pub(crate) fn has_replica(&self, name: &str) -> bool {
        self.owners.iter().any(|owner| owner == name)
    }

    /// Lists the replicas in a sentence.
    pub(crate) fn shown(&self) -> String {
        self.owners.join(", ")
    }
}

const KEYS_TRIED: u32 = 400;
/// Threads of the runtime of each node.
const THREADS: usize = 2;
