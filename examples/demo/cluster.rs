//! The nodes of the demo with their disks and names.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv::EngineKind;
use dynamokv::cuttable_network::{CutOff, Plug, Tcp};
use dynamokv::rpc::pb;
use dynamokv_testkit::{TestNode, loopback, make_patient, memory, reserved_address};
use tempfile::TempDir;

use crate::client::Client;
use crate::stage::Failure;

/// All nodes that were ever started, including killed ones. Dropping it kills the rest and deletes
/// their directories.
pub(crate) struct Cluster {
    engine: EngineKind,
    machines: BTreeMap<String, Machine>,
    /// Display names by node id.
    names: BTreeMap<String, String>,
    cut_off: CutOff,
    /// Last, so that the nodes have stopped when it is deleted.
    directory: TempDir,
}

struct Machine {
    node: TestNode,
    client: Client,
}

impl Cluster {
    pub(crate) fn new(engine: EngineKind) -> std::io::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("dynamokv-demo-")
            .tempdir()?;
        Ok(Self {
            engine,
            machines: BTreeMap::new(),
            names: BTreeMap::new(),
            cut_off: CutOff::default(),
            directory,
        })
    }

    /// Describes to the reader how the nodes run.
    pub(crate) fn described(&self) -> String {
        let disk = if self.engine == EngineKind::Memory {
            "a memory engine as its disk, which outlives a kill".to_owned()
        } else {
            format!("its own data under {}", self.directory.path().display())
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
        config.cluster = "demo".to_owned();
        config.engine = self.engine;
        // A tenth of the default, so that the demo does not have to wait for gossip.
        config.gossip_interval_ms = 100;
        make_patient(&mut config);
        config.data_dir = self.directory.path().join(name);

        let client = Client::new(name, &config.listen)?;
        let plug = Plug::new(Tcp, config.listen.clone(), Arc::clone(&self.cut_off));
        let disk = (self.engine == EngineKind::Memory).then(memory);
        let mut node =
            TestNode::new(config, disk).started_by(move |node| node.start_over(plug.clone()));
        node.threads = THREADS;
        boot(&mut node).await?;

        // From now on its disk names the cluster and the other nodes.
        node.config.bootstrap = false;
        node.config.seeds.clear();
        self.names.insert(node.id(), name.to_owned());
        self.machines
            .insert(name.to_owned(), Machine { node, client });
        Ok(())
    }

    /// Kills a running node. The other nodes are not informed, and writes that were not synced are
    /// lost.
    pub(crate) async fn kill(&mut self, name: &str) {
        if let Some(machine) = self.machines.get_mut(name) {
            machine.node.kill().await;
        }
    }

    /// Restarts a killed node with the same disk and address, and without seeds.
    pub(crate) async fn restart(&mut self, name: &str) -> Result<(), Failure> {
        if let Some(machine) = self.machines.get_mut(name) {
            boot(&mut machine.node).await?;
            machine.client = Client::new(name, machine.node.address())?;
        }
        Ok(())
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
        Ok(&self.machine(name)?.node.config.listen)
    }

    /// The client of a node.
    pub(crate) fn node(&self, name: &str) -> Result<&Client, Failure> {
        Ok(&self.machine(name)?.client)
    }

    /// The clients of all running nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Client> {
        self.machines
            .values()
            .filter(|machine| machine.node.is_running())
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

    fn machine(&self, name: &str) -> Result<&Machine, Failure> {
        let known = || self.machines.keys().cloned().collect::<Vec<_>>().join(", ");
        self.machines
            .get(name)
            .ok_or_else(|| Failure::new(format!("{name} was started"), name, known()))
    }
}

async fn boot(node: &mut TestNode) -> Result<(), Failure> {
    let claim = format!("{} starts", node.config.name);
    let started = node.restart().await;
    started.map_err(|reason| Failure::new(claim, "a running node", reason))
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
