//! The quorums `local` and `each-zone`, in two sites with two replicas each. The nodes' own R and W
//! are 3, so a request that overlooks its keyspace waits for the far site.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Crdt, Kind};
use dynamokv::api::{
    DeleteKey, DeleteRange, ErrorKind, Failure, Get, ListKeys, Operation, Probe, QuorumMode, Range,
    Request, Response, Store, Trusted, Values, Watch, Write,
};
use dynamokv::coordinator::{Forwarded, PutRequest};
use dynamokv::ring::{NodeId, WriteRings};
use dynamokv::rpc::PeerService;
use dynamokv::rpc::pb::{ReadRecordsRequest, RestoreBatchRequest, RestoreMode};
use dynamokv::storage::ObjectKey;
use dynamokv::vclock::CausalContext;
use dynamokv_testkit::by_tier;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::cluster::{Network, Node, ROUND_TRIP, members, order, site_of, start, until};
use super::shop::{add, expire, remove};

const LOCAL: &str = "local";
const EACH_ZONE: &str = "each-zone";
const KEY: &str = "cart";

/// Far more than a request takes within a site.
const NEAR: Duration = Duration::from_millis(40);
const SECOND: Duration = Duration::from_secs(1);

struct Sites {
    network: Network,
    nodes: Vec<Node>,
}

impl Sites {
    /// Starts a cluster whose keyspaces are named after their W.
    async fn of<const NODES: usize>() -> Self {
        let mut network = Network::with_majorities();
        network.has_sites = true;
        let nodes: Vec<Node> = members::<NODES>(4, &network).await.into();

        for name in [LOCAL, EACH_ZONE] {
            let settings = format!("read-quorum=local write-quorum={name}");
            until(async || order(&nodes[0], name, &settings).await.is_ok()).await;
        }
        Self { network, nodes }
    }

    /// Returns the two replicas of [`KEY`] in a site, and then its third node.
    fn roles(&self, site: &str, keyspace: &str) -> [&Node; 3] {
        let token = ObjectKey::new(keyspace, KEY).unwrap().token();
        let mut nodes = Vec::from_iter(self.nodes.iter().filter(|it| site_of(it.id()) == site));
        nodes.sort_by_key(|node| !node.view().stores(node.id(), token));
        [nodes[0], nodes[1], nodes[2]]
    }

    /// Silences the links between some nodes and the others.
    fn separate(&self, is_apart: impl Fn(NodeId) -> bool) {
        let ids = || self.nodes.iter().map(|node| node.id());
        let links = ids().flat_map(|from| ids().map(move |to| (from, to)));
        let mute = links.filter(|(from, to)| is_apart(*from) != is_apart(*to));
        self.network.mute_links.lock().extend(mute);
    }

    fn cut(&self) {
        self.separate(|node| site_of(node) == "east");
    }

    fn freeze(&self, frozen: &Node) {
        self.separate(|node| node == frozen.id());
    }

    /// Sends each kind of request through each node, and checks that none waits for the far site.
    async fn serve_locally(&self, round: usize) {
        let serve = async |node: &Node| {
            for request in each_kind(&format!("{round} {}", node.id())) {
                let began = Instant::now();
                let sent = node
                    .service()
                    .send::<Response>(&Trusted, request.clone())
                    .await;
                let took = began.elapsed();
                assert!(
                    sent.is_ok() && took < NEAR,
                    "{request:?}: {sent:?} in {took:?}"
                );
            }
            assert!(node.is_ready());
        };
        join_all(self.nodes.iter().map(serve)).await;
    }
}

fn replace() -> Write {
    let mut write = Write::put("v");
    write.replace = true;
    write
}

fn each_kind(key: &str) -> Vec<Request> {
    let of = |operation: Operation| Request::new(LOCAL, key.to_owned(), operation);
    let of_map = |action| Request::new(LOCAL, format!("{key} map"), Crdt::new(Kind::Map, action));

    let mut item = of(replace().into());
    item.sort = Some("item".into());
    let mut first = Write::put("v");
    first.idempotency_key = "once".into();
    let mut retry = first.clone();
    retry.repeated = true;
    let mut typed = ListKeys::default();
    typed.with_types = true;

    vec![
        of(first.into()),
        of(retry.into()),
        of(replace().into()),
        of(Get::default().into()),
        of(Watch::new(Get::default(), Bytes::new()).into()),
        item.clone(),
        of(Range::default().into()),
        of(DeleteRange::default().into()),
        item,
        of_map(add("milk", 1)),
        of_map(expire(600)),
        Request::new(LOCAL, "", typed),
        of_map(remove("milk")),
        of(DeleteKey::default().into()),
        Probe::Health.request(""),
        Probe::Keyspace.request(LOCAL),
    ]
}

/// Returns the result of a request, and the time that it took.
async fn timed(node: &Node, request: Request) -> Result<(Values, Duration), Failure> {
    let began = Instant::now();
    let values = node.service().send(&Trusted, request).await?;
    Ok((values, began.elapsed()))
}

async fn write(node: &Node, keyspace: &str) -> Result<Duration, Failure> {
    let (_, took) = timed(node, Request::new(keyspace, KEY, Write::put("v"))).await?;
    Ok(took)
}

async fn read(node: &Node, keyspace: &str) -> Values {
    let request = Request::new(keyspace, KEY, Get::default());
    let (found, _) = timed(node, request).await.unwrap();
    assert!(!found.values.is_empty());
    found
}

fn strict_write(keyspace: &str) -> Request {
    let mut request = Request::new(keyspace, KEY, Write::put("v"));
    request.mode = QuorumMode::Strict;
    request
}

#[tokio::test(start_paused = true)]
async fn no_kind_of_request_waits_for_the_far_site_before_or_during_a_cut() {
    for nodes in by_tier(&[4][..], &[4, 6]) {
        // One after the other, since a cluster that waits for its turn costs CPU time too.
        let sites = match nodes {
            4 => Sites::of::<4>().await,
            _ => Sites::of::<6>().await,
        };
        sites.serve_locally(0).await;

        sites.cut();
        for (round, pause_ms) in (1..).zip([0, 800, 800, 1_500, 4_000, by_tier(8_000, 60_000)]) {
            sleep(Duration::from_millis(pause_ms)).await;
            sites.serve_locally(round).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_writes_with_the_quorum_of_its_keyspace_and_a_number_overrides_that() {
    let sites = Sites::of::<4>().await;
    let node = &sites.nodes[0];
    let service = node.service();

    let mut request = strict_write(LOCAL);
    request.quorum = Some(4);
    assert!(timed(node, request).await.unwrap().1 >= ROUND_TRIP);

    let backup = ReadRecordsRequest {
        keyspaces: vec![LOCAL.to_owned()],
        states: true,
        ..ReadRecordsRequest::default()
    };
    let records = service
        .read_records(&Trusted, backup)
        .await
        .unwrap()
        .records;
    assert_eq!(records.len(), 1);

    // The other modes first read what all sites have of a key.
    let mut request = RestoreBatchRequest::default();
    request.mode = RestoreMode::Fill.into();
    request.records = records;

    let began = Instant::now();
    let restored = service.restore_batch(&Trusted, request).await.unwrap();
    assert_eq!(restored.failures, []);
    assert!(began.elapsed() < NEAR);
}

#[tokio::test(start_paused = true)]
async fn far_replicas_fill_in_only_for_a_local_one_that_is_late() {
    let sites = Sites::of::<6>().await;
    let [first, second, other] = sites.roles("east", LOCAL);

    // The far site is quicker than the disk of the second replica.
    *sites.network.round_trip.lock() = Some(Duration::ZERO);
    second.0.sync_every(3 * NEAR);
    write(first, LOCAL).await.unwrap();
    write(first, LOCAL).await.unwrap();
    assert!(write(first, LOCAL).await.unwrap() > NEAR);

    *sites.network.round_trip.lock() = Some(3 * ROUND_TRIP);
    sites.freeze(second);
    for node in [first, other] {
        assert!(!read(node, LOCAL).await.degraded);
        assert!(timed(node, strict_write(LOCAL)).await.unwrap().1 < SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_site_that_is_cut_off_writes_without_one_of_its_replicas() {
    let sites = Sites::of::<6>().await;
    let [first, second, other] = sites.roles("east", LOCAL);
    sites.cut();
    sites.freeze(second);

    for is_noticed in [false, true] {
        let serve = async |node: &Node| {
            until(async || !is_noticed || node.view().live.len() == 2).await;
            let took = write(node, LOCAL).await.unwrap();
            assert!(
                took < if is_noticed { NEAR } else { SECOND / 2 },
                "{took:?}"
            );

            read(node, LOCAL).await;
            let addition = Request::new(LOCAL, "map", Crdt::new(Kind::Map, add("milk", 1)));
            node.service()
                .send::<Response>(&Trusted, addition)
                .await
                .unwrap();
            assert!(node.is_ready());
        };
        join_all([first, other].map(serve)).await;
    }

    let refused = timed(first, strict_write(LOCAL)).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::NotApplied);
}

#[tokio::test(start_paused = true)]
async fn a_join_keeps_requests_in_their_site() {
    let mut sites = Sites::of::<4>().await;
    sites.network.stalls_transfers.store(true, Relaxed);
    let joiner = start(5, 4, &sites.network).await;
    let writes_both = |node: &Node| node.view().writes == WriteRings::Both;
    until(async || sites.nodes.iter().all(writes_both)).await;

    sites.serve_locally(0).await;
    write(&sites.nodes[0], EACH_ZONE).await.unwrap();

    sites.network.stalls_transfers.store(false, Relaxed);
    sites.nodes.push(joiner);
    until(async || {
        sites
            .nodes
            .iter()
            .all(|it| it.0.sees_members(5) && it.is_ready())
    })
    .await;
    sites.serve_locally(1).await;
    for node in &sites.nodes {
        read(node, EACH_ZONE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_zone_counts_only_the_copies_inside_each_site() {
    let sites = Sites::of::<6>().await;
    let [owner, _, other] = sites.roles("east", EACH_ZONE);
    let [_, far_owner, far_other] = sites.roles("west", EACH_ZONE);

    assert!(write(other, EACH_ZONE).await.unwrap() >= ROUND_TRIP);
    read(far_other, EACH_ZONE).await;

    sites.freeze(far_owner);
    assert!(write(owner, EACH_ZONE).await.unwrap() < SECOND);
    timed(owner, strict_write(EACH_ZONE)).await.unwrap_err();

    sites.freeze(far_other);
    for kind in [ErrorKind::Unknown, ErrorKind::NotApplied] {
        for failure in join_all([owner, other].map(|node| write(node, EACH_ZONE))).await {
            let failure = failure.unwrap_err();
            assert!(
                failure.kind == kind && failure.message.contains("`west`"),
                "{failure:?}"
            );

            let is_blamed = |node: &Node| {
                let blame = format!("{} failed: `each-zone`", node.id());
                failure.message.contains(&blame)
            };
            let mut blamed = sites.nodes.iter().filter(|node| is_blamed(node));
            assert_eq!(
                blamed.next().map(|node| node.id()),
                Some(far_owner.id()),
                "{failure:?}"
            );
        }
        until(async || sites.nodes.iter().all(|node| node.view().live.len() <= 4)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_lacks_the_setting_does_not_weaken_each_zone() {
    let sites = Sites::of::<6>().await;
    let [.., other] = sites.roles("east", EACH_ZONE);
    write(other, EACH_ZONE).await.unwrap();
    let write_options = *sites.network.forwarded_write_options.lock();

    // The same terms arrive for a keyspace that the coordinator knows as `local`.
    sites.cut();
    let [owner, ..] = sites.roles("east", LOCAL);
    let key = ObjectKey::new(LOCAL, KEY).unwrap();
    let forwarded = Forwarded {
        fence: owner.view().fence,
        put: PutRequest::new(key, Some("v".into()), CausalContext::new()),
    };
    let error = owner
        .service()
        .forward_write(forwarded, write_options)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("`west`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_merely_far_gets_no_hint_and_degrades_no_read() {
    let sites = Sites::of::<6>().await;
    sites.network.keeps_hints.store(true, Relaxed);

    for round_trip in [240, 410].map(Duration::from_millis) {
        *sites.network.round_trip.lock() = Some(round_trip);
        for keyspace in [LOCAL, EACH_ZONE, "default"] {
            let request = Request::new(keyspace, KEY, replace());
            let writes = sites.nodes.iter().map(|node| timed(node, request.clone()));
            for written in join_all(writes).await {
                assert!(!written.unwrap().0.degraded);
            }

            until(async || sites.nodes.iter().all(|node| node.operations() == 0)).await;
            let hints: u64 = sites.nodes.iter().map(|node| node.hints().unwrap()).sum();
            assert_eq!(hints, 0, "{keyspace} at {round_trip:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_below_the_round_trip_makes_no_far_replica_avoided() {
    let sites = Sites::of::<6>().await;
    let [node, ..] = sites.roles("east", "default");
    let operations: [Operation; 4] = [
        Get::default().into(),
        Range::default().into(),
        ListKeys::default().into(),
        Write::put("v").into(),
    ];

    let mut avoided = Vec::new();
    for round_trip in [240, 410].map(Duration::from_millis) {
        *sites.network.round_trip.lock() = Some(round_trip);
        for operation in &operations {
            let is_listing = matches!(operation, Operation::ListKeys(_));
            let key = if is_listing { "" } else { KEY };
            let mut request = Request::new("default", key, operation.clone());
            request.mode = QuorumMode::Strict;
            request.timeout = Some(round_trip - NEAR / 2);

            let sent = node.service().send::<Response>(&Trusted, request).await;
            let failure = sent.unwrap_err();
            assert_ne!(failure.kind, ErrorKind::Invalid, "{failure}");
            sleep(round_trip).await;
            if sites.nodes.iter().any(|peer| node.avoids(peer.id())) {
                avoided.push((round_trip, operation));
            }
        }
    }
    assert!(avoided.is_empty(), "{avoided:?}");
}

/// Two members can acknowledge a `local` write, until they learn that the quorum has changed.
#[tokio::test(start_paused = true)]
async fn each_retry_of_a_drop_or_clear_allows_for_earlier_local_writes() {
    for command in ["clear", "drop"] {
        let sites = Sites::of::<6>().await;
        let [operator, ..] = sites.roles("east", LOCAL);
        for words in ["update write-quorum=3", command, command] {
            order(operator, LOCAL, words).await.expect(words);
        }

        let [first, second, _] = sites.roles("west", LOCAL).map(|node| node.id());
        sites.separate(|node| node == first || node == second);
        until(async || operator.view().live.len() == 4).await;

        let refused = order(operator, LOCAL, command).await.expect_err(command);
        assert!(
            refused.to_string().contains("could still take writes"),
            "{command}: {refused}"
        );
    }
}
