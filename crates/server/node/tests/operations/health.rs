//! Each fault is reported within ten seconds, by the nodes that notice it, with its duration and
//! what helps, and disappears when it is over.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::rpc::pb::{Problem, StatusResponse};
use dynamokv::storage::{Failing, Family, FaultEngine, FaultPoint, ObjectKey};
use tokio::time::Instant;

use dynamokv_testkit::{
    TIMEOUT, TestNode, by_tier, config, eventually, holds_within, http, setting_changes, settle,
};

const WITHIN: Duration = Duration::from_secs(10);
const KEYS: usize = 8;

#[derive(Debug, Clone, Copy)]
enum Accident {
    FullDisk,
    FailedWrites,
    FailedReads,
    FailedSync,
    DamagedRecord,
    NodeDown,
    WrongClock,
    /// A node starts on a copy of another node's disk.
    CopiedDisk,
    /// A node wants to replace a live member.
    PlaceTaken,
    /// A node wants to join while a member is down.
    BlockedChange,
}

/// The nodes of the table. The last one exists for some faults only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Who {
    First,
    Victim,
    Guest,
}

/// The reporting node, the kind, the node that it is about, and a word of the help text.
type Told = (Who, &'static str, Option<Who>, &'static str);

const TABLE: &[(Accident, &[Told])] = &[
    (
        Accident::FullDisk,
        &[
            (Who::Victim, "disk-full", None, "enlarge the disk"),
            (Who::First, "exchange", Some(Who::Victim), "status --all"),
            (Who::First, "hints", Some(Who::Victim), "status --all"),
        ],
    ),
    (
        Accident::FailedWrites,
        &[(Who::Victim, "writes", None, "dmesg")],
    ),
    (
        Accident::FailedReads,
        &[(Who::Victim, "reads", None, "dynamokv verify")],
    ),
    (
        Accident::FailedSync,
        &[(Who::Victim, "disk-failed", None, "restart the node")],
    ),
    (
        Accident::DamagedRecord,
        &[(Who::Victim, "damage", None, "dynamokv verify")],
    ),
    (
        Accident::NodeDown,
        &[(Who::First, "down", Some(Who::Victim), "dynamokv remove")],
    ),
    (
        Accident::WrongClock,
        &[(Who::Victim, "clock", None, "timedatectl")],
    ),
    (
        Accident::CopiedDisk,
        &[
            (Who::Guest, "id-in-use", None, "stop the node"),
            (Who::First, "id-conflict", Some(Who::Victim), "members"),
        ],
    ),
    (
        Accident::PlaceTaken,
        &[
            (Who::Guest, "joining", None, "dynamokv ring"),
            (Who::First, "pending", Some(Who::Guest), "dynamokv ring"),
        ],
    ),
    (
        Accident::BlockedChange,
        &[(Who::First, "change", Some(Who::Victim), "dynamokv remove")],
    ),
];

struct World {
    /// The second node is the victim.
    nodes: Vec<TestNode>,
    disk: FaultEngine,
    guest: Option<TestNode>,
}

fn watched(name: &str) -> dynamokv::NodeConfig {
    let mut config = config(name);
    config.exchange_interval_ms = 50;
    config.admin_listen = Some("127.0.0.1:0".to_owned());
    config
}

impl World {
    async fn new() -> Self {
        let disk = FaultEngine::new(Family::CLUSTER);
        let mut first = watched("n1");
        first.bootstrap = true;
        let first = TestNode::start(first).await;
        let mut world = Self {
            nodes: vec![first],
            disk,
            guest: None,
        };
        let victim = world.newcomer("n2");
        let victim = TestNode::try_start(victim, Arc::new(world.disk.clone())).await;
        world.nodes.push(victim.unwrap());
        world
            .nodes
            .push(TestNode::start(world.newcomer("n3")).await);
        settle(&world.nodes, 3).await;
        world
    }

    fn newcomer(&self, name: &str) -> dynamokv::NodeConfig {
        let mut config = watched(name);
        config.seeds = vec![self.nodes[0].address().to_owned()];
        config
    }

    fn who(&self, who: Who) -> &TestNode {
        match who {
            Who::First => &self.nodes[0],
            Who::Victim => &self.nodes[1],
            Who::Guest => self.guest.as_ref().unwrap(),
        }
    }

    async fn write(&self, value: &str) {
        self.nodes[0].client().fill_with(KEYS, value).await;
    }

    async fn make(&mut self, accident: Accident) {
        match accident {
            Accident::FullDisk => {
                self.disk.set_full(true);
                self.write("during").await;
            }
            Accident::FailedWrites => self.disk.fail(FaultPoint::Write, Failing::Always),
            Accident::FailedReads => self.disk.fail(FaultPoint::Read, Failing::Always),
            Accident::FailedSync => self.disk.fail(FaultPoint::Sync, Failing::Always),
            Accident::DamagedRecord => {
                self.write("before").await;
                let key = ObjectKey::new("default", "key-7").unwrap().encode();
                self.nodes[1].kill().await;
                self.nodes[1].tamper(|batch| {
                    batch.put(&Family::OBJECTS, key, "rot");
                });
                self.nodes[1].restart().await.unwrap();
            }
            Accident::NodeDown => self.nodes[1].kill().await,
            Accident::WrongClock => self.set_clock(Duration::from_secs(3_600)).await,
            Accident::CopiedDisk => {
                let copy = Arc::new(self.disk.image(0));
                let copy = TestNode::try_start(self.newcomer("copy"), copy).await;
                self.guest = Some(copy.unwrap());
            }
            Accident::PlaceTaken => {
                let mut config = self.newcomer("n4");
                config.replace = Some(self.nodes[1].id());
                self.guest = Some(TestNode::start(config).await);
            }
            Accident::BlockedChange => {
                self.nodes[1].kill().await;
                // Another number of copies needs all members.
                let request = setting_changes(&[("replicas", Some("2"))]);
                let mut admin = self.nodes[0].client().admin();
                admin.change_settings(request).await.unwrap();
            }
        }
    }

    async fn mend(&mut self, accident: Accident) {
        match accident {
            Accident::FullDisk => self.disk.set_full(false),
            Accident::FailedWrites => self.disk.fail(FaultPoint::Write, Failing::Never),
            Accident::FailedReads => self.disk.fail(FaultPoint::Read, Failing::Never),
            Accident::FailedSync => {
                self.disk.fail(FaultPoint::Sync, Failing::Never);
                self.nodes[1].kill().await;
                self.nodes[1].restart().await.unwrap();
            }
            // The other owners have the record.
            Accident::DamagedRecord => {}
            Accident::WrongClock => self.set_clock(Duration::ZERO).await,
            Accident::CopiedDisk | Accident::PlaceTaken => {
                self.guest.take().unwrap().kill().await;
            }
            Accident::NodeDown | Accident::BlockedChange => {
                self.nodes[1].restart().await.unwrap();
            }
        }
    }

    async fn set_clock(&mut self, ahead: Duration) {
        self.nodes[1].kill().await;
        self.nodes[1].ahead = ahead;
        self.nodes[1].restart().await.unwrap();
    }
}

/// Waits until the problem is reported, and checks all places that show it.
async fn assert_told(world: &World, ids: &[(Who, String)], told: &Told, began: Instant) {
    let (by, kind, about, help) = told;
    let id_of = |who: Who| &ids.iter().find(|(of, _)| *of == who).unwrap().1;
    let subject = about.map_or("", |who| id_of(who).as_str());
    let node = world.who(*by);
    let is_it = |problem: &&Problem| problem.kind == *kind && problem.subject.ends_with(subject);
    let mut status = StatusResponse::default();
    let is_told = holds_within(WITHIN, async || {
        status = node.client().status().await;
        status.problems.iter().any(|problem| is_it(&problem))
    });
    assert!(is_told.await, "{by:?} does not tell {kind}: {status:?}");
    let found = status.problems.iter().find(is_it).unwrap();
    assert!(found.help.contains(help), "{found:?}");
    let name = about.map_or("", |who| &world.who(who).config.name);
    assert!(found.what.contains(name), "{found:?}");
    let lasts = Duration::from_millis(found.lasts_ms);
    assert!(lasts <= began.elapsed(), "{found:?}");

    let admin = node.running().admin_address().unwrap();
    let expected = if found.not_ready { 503 } else { 200 };
    // A node that has just started is not ready for a moment.
    eventually(&format!("/readyz tells of {kind}"), async || {
        let (code, said) = http::get(admin, "/readyz").await;
        code == expected && said.contains(&found.help)
    })
    .await;
    let (_, page) = http::get(admin, "/metrics").await;
    let series = format!("dynamokv_problems{{kind=\"{kind}\"}}");
    assert!(http::sample(&page, &series) >= 1.0);
}

#[tokio::test(start_paused = true)]
async fn each_fault_is_reported_with_what_helps_until_it_is_over() {
    let mut world = World::new().await;
    for (accident, tellings) in TABLE.iter().step_by(by_tier(3, 1)) {
        let mut ids = vec![(Who::Victim, world.nodes[1].id())];
        let began = Instant::now();
        world.make(*accident).await;
        ids.extend(world.guest.iter().map(|guest| (Who::Guest, guest.id())));
        for told in *tellings {
            assert_told(&world, &ids, told, began).await;
        }
        println!("{accident:?} was told after {:?}", began.elapsed());
        world.mend(*accident).await;
        for node in world.nodes.iter().chain(&world.guest) {
            let mut last = StatusResponse::default();
            let is_over = holds_within(TIMEOUT, async || {
                last = node.client().status().await;
                last.ready && last.problems.is_empty()
            });
            assert!(is_over.await, "after {accident:?}: {last:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn members_show_the_problems_of_each_other() {
    let mut world = World::new().await;
    let id = world.nodes[1].id();
    let shown = async |world: &World| {
        let members = world.nodes[0].client().members().await;
        let member = members.into_iter().find(|member| member.node == id);
        member.unwrap().problems
    };
    // Gossip keeps the problem `joining` until the next check, up to a second after the join.
    eventually("it shows none", async || shown(&world).await.is_empty()).await;
    world.make(Accident::FullDisk).await;
    eventually("the first node shows it", async || {
        shown(&world).await == ["disk-full"]
    })
    .await;
    world.mend(Accident::FullDisk).await;
    eventually("and no more", async || shown(&world).await.is_empty()).await;
}
