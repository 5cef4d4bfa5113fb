//! In a linearizable keyspace only one client wins, whatever happens to a minority of the owners.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::rpc::pb::ReadLocalRequest;
use dynamokv::storage::engine::EVERYTHING;
use dynamokv::storage::{Engine, Family, FaultEngine};
use dynamokv_client::{Change, Client, Error, NewValue, Value};
use dynamokv_testkit::from_earlier_release;
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use tonic::Status;

use dynamokv_testkit::{
    self, TestNode, by_tier, cluster, cluster_with, eventually, forgetful, grow, http,
    is_recovering, memory, network, process,
};

async fn order(address: &str, value: Option<&str>) -> Result<(), Status> {
    let client = dynamokv_testkit::Client::new(address);
    client.order_keyspace("locks", value).await
}

async fn await_settings(address: &str, expected: Option<&str>) {
    let client = dynamokv_testkit::Client::new(address);
    client.await_keyspace("locks", expected).await;
}

async fn order_creation(address: &str) {
    eventually("the feature is on", async || {
        order(address, Some("linearizable")).await.is_ok()
    })
    .await;
}

async fn create(addresses: Vec<&str>) -> Client {
    order_creation(addresses[0]).await;
    for address in &addresses {
        await_settings(address, Some("linearizable")).await;
    }
    network::connect(addresses)
        .await
        .unwrap()
        .in_keyspace("locks")
}

async fn locks(nodes: &[TestNode]) -> Client {
    create(nodes.iter().map(TestNode::address).collect()).await
}

#[tokio::test(start_paused = true)]
async fn one_client_wins_and_the_others_get_its_version() {
    let nodes = cluster(3).await;
    let client = locks(&nodes).await;
    let results = join_all((0..10).map(|number| client.create("key", number.to_string()))).await;
    let read = client.get("key").await.unwrap();
    let present = read.version.unwrap();
    for (number, result) in results.into_iter().enumerate() {
        let has_won = read.values[0].bytes == number.to_string();
        let expected = has_won
            .then_some(read.version)
            .ok_or(Error::VersionDiffers { present });
        assert_eq!(result.map(|written| written.version), expected);
    }
    // From the owner that wrote last, the next ballot needs no first phase.
    let mut version = present;
    eventually("a write takes one round trip", async || {
        let before = version;
        version = client
            .replace("key", before, "next")
            .await
            .unwrap()
            .version
            .unwrap();
        version == before + 1
    })
    .await;

    let longer =
        |values: &[Value]| Change::Put(NewValue::new([&values[0].bytes[..], b"+"].concat()));
    for updated in join_all((0..4).map(|_| client.modify("key", longer))).await {
        updated.unwrap();
    }
    assert_eq!(client.get("key").await.unwrap().values[0].bytes, "next++++");
    let item = client.items_of("room").put("1", "x").await;
    assert!(matches!(item, Err(Error::Invalid(_))), "{item:?}");
}

#[tokio::test(start_paused = true)]
async fn each_owner_shows_its_own_copy() {
    let nodes = cluster(3).await;
    let written = locks(&nodes).await.create("key", "x").await.unwrap();
    let version = format!("@{}", written.version.unwrap());
    for node in &nodes {
        let own = async |key: &'static str| {
            let request = ReadLocalRequest {
                keyspace: "locks".to_owned(),
                key: key.into(),
            };
            let mut admin = node.client().admin();
            admin.read_local(request).await.unwrap().into_inner()
        };
        eventually("it has the value", async || {
            let values = own("key").await.values;
            values
                .iter()
                .any(|value| value.value == "x" && value.clock.ends_with(&version))
        })
        .await;
        assert_eq!(own("never written").await.state_hash, "");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_empty_keyspace_becomes_linearizable_and_it_stays_so_until_a_drop() {
    let mut nodes = forgetful(3).await;
    from_earlier_release(&mut nodes).await;
    let address = nodes[0].address();
    let client = network::connect([address])
        .await
        .unwrap()
        .in_keyspace("locks");
    let refused = client.create("key", "x").await.unwrap_err().to_string();
    assert!(refused.contains("--kind linearizable"), "{refused}");
    client.put("key", "ordinary").await.unwrap();
    let refused = order(address, Some("linearizable")).await.unwrap_err();
    assert!(refused.message().contains("it has keys"), "{refused}");
    for node in &nodes {
        await_settings(node.address(), None).await;
    }
    eventually("the key is still there", async || {
        client.get("key").await.is_ok_and(|read| !read.is_empty())
    })
    .await;

    let mut version = None;
    for _ in 0..2 {
        order(address, Some("drop")).await.unwrap();
        await_settings(address, None).await;
        let created = locks(&nodes).await.create("key", "x").await.unwrap();
        assert!(created.version > version);
        version = created.version;
    }
    order(address, None).await.unwrap();
    await_settings(address, Some("linearizable")).await;
    assert!(order(address, Some("write-quorum=1")).await.is_err());
    order(address, Some("ttl-s=60")).await.unwrap();
    await_settings(address, Some("linearizable ttl-s=60")).await;
}

#[tokio::test(start_paused = true)]
async fn an_emptied_owner_votes_only_after_it_has_caught_up() {
    votes_only_after_it_has_caught_up(false, |_| memory()).await;
}

/// No member can tell such a copy from a disk after a crash.
#[tokio::test(start_paused = true)]
async fn an_owner_on_a_recent_copy_of_its_disk_votes_only_after_it_has_caught_up() {
    votes_only_after_it_has_caught_up(true, |disk| Arc::new(disk.image(0))).await;
}

#[tokio::test(start_paused = true)]
async fn a_majority_that_has_restarted_answers_without_the_third_owner() {
    let mut nodes = cluster(3).await;
    let client = locks(&nodes).await;
    let version = client.create("key", "x").await.unwrap().version.unwrap();
    for node in &mut nodes {
        node.kill().await;
    }
    for node in &mut nodes[..2] {
        node.restart().await.unwrap();
    }
    eventually("they answer", async || client.get("key").await.is_ok()).await;
    client.replace("key", version, "y").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_has_restarted_counts_while_another_one_cannot_write() {
    let disks = [(); 3].map(|()| FaultEngine::new(Family::CLUSTER));
    let mut nodes = cluster_with(3, |number, _| Arc::new(disks[number - 1].clone())).await;
    locks(&nodes).await;
    disks[2].set_full(true);
    let client = network::connect([nodes[0].address()]).await.unwrap();
    let client = client.in_keyspace("locks");
    let version = client.create("key", "x").await.unwrap().version.unwrap();
    nodes[1].kill().await;
    nodes[1].restart().await.unwrap();
    eventually("they answer", async || client.get("key").await.is_ok()).await;
    client.replace("key", version, "y").await.unwrap();
}

/// Two owners have a write, and one of them starts on a disk that was made before it.
async fn votes_only_after_it_has_caught_up(
    is_required: bool,
    make_disk: impl FnOnce(&FaultEngine) -> Arc<dyn Engine>,
) {
    let disks = [(); 3].map(|()| FaultEngine::new(Family::CLUSTER));
    let mut nodes = cluster_with(3, |number, config| {
        config.exchange_interval_ms = 50;
        config.require_catch_up = is_required;
        Arc::new(disks[number - 1].clone())
    })
    .await;
    let client = locks(&nodes).await;
    client.create("earlier", "x").await.unwrap();
    let outdated = make_disk(&disks[1]);
    nodes[2].stop().await;
    let version = client.create("key", "x").await.unwrap().version;
    nodes[1].config.id = Some(nodes[1].id());
    nodes[1].config.seeds = vec![nodes[2].config.listen.clone()];
    nodes[1].kill().await;
    assert!(client.get("key").await.is_err(), "a minority has answered");

    nodes[0].stop().await;
    nodes[1].replace_disk(outdated);
    nodes[2].restart().await.unwrap();
    nodes[1].restart().await.unwrap();
    await_settings(nodes[1].address(), Some("linearizable")).await;
    let direct = network::connect([nodes[1].address()]).await.unwrap();
    assert!(
        direct
            .in_keyspace("locks")
            .create("key", "y")
            .await
            .is_err()
    );

    nodes[0].restart().await.unwrap();
    for node in &nodes[1..] {
        eventually("it has caught up", async || !is_recovering(node).await).await;
    }
    nodes[0].stop().await;
    eventually("the two others answer", async || {
        client.get("key").await.is_ok()
    })
    .await;
    assert_eq!(client.get("key").await.unwrap().version, version);
}

#[tokio::test(start_paused = true)]
async fn keys_move_to_new_owners_and_no_majority_of_them_is_removed_by_accident() {
    let keys = by_tier(40, 600);
    let mut nodes = cluster(3).await;
    let client = locks(&nodes).await;
    let mut versions = Vec::new();
    for key in 0..keys {
        let written = client.create(key.to_string(), "x").await.unwrap();
        versions.push(written.version);
    }
    client.put("deleted", "x").await.unwrap();
    client.delete("deleted").await.unwrap();
    let listed: Vec<_> = client.keys_with_prefix("").try_collect().await.unwrap();
    assert_eq!(listed.len(), keys);

    grow(&mut nodes, 5).await;
    let first = nodes[0].id();
    let second = nodes[1].id();
    nodes[0].kill().await;
    for (key, version) in versions.into_iter().enumerate() {
        assert_eq!(client.get(key.to_string()).await.unwrap().version, version);
    }

    nodes[1].kill().await;
    nodes[2].client().remove(&first).await;
    let operator = nodes[2].client();
    let refused = operator.try_remove(&second, false).await.unwrap_err();
    assert!(refused.message().contains("linearizable"), "{refused}");
    operator.try_remove(&second, true).await.unwrap();
    dynamokv_testkit::settle(&nodes, 3).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_and_expired_keys_leave_no_record_and_their_versions_go_on() {
    let disks = [memory(), memory(), memory()];
    let nodes = cluster_with(3, |number, config| {
        config.idempotency_window_s = Some(1);
        disks[number - 1].clone()
    })
    .await;
    let client = locks(&nodes).await;
    let expiring = client.with_ttl(Duration::from_secs(5)).unwrap();
    let first = expiring.create("expired", "x").await.unwrap();
    assert!(
        client.get("expired").await.unwrap().values[0]
            .expires_ms
            .is_some()
    );
    client.put("deleted", "x").await.unwrap();
    client.delete("deleted").await.unwrap();
    for disk in disks {
        let records = || {
            disk.snapshot()
                .range(&Family::OBJECTS, EVERYTHING)
                .unwrap()
                .count()
        };
        eventually("no record is left", async || records() == 0).await;
    }
    assert_eq!(client.get("expired").await.unwrap().version, Some(0));
    assert!(client.create("expired", "y").await.unwrap().version > first.version);
}

#[tokio::test(start_paused = true)]
async fn versions_are_entity_tags() {
    let nodes = cluster_with(3, |_, config| {
        config.http_listen = Some("127.0.0.1:0".to_owned());
        memory()
    })
    .await;
    locks(&nodes).await;
    let address = nodes[0].running().http_address().unwrap().to_string();
    let send = async |method, keyspace, header: (&str, &str)| {
        let path = format!("/v1/keyspaces/{keyspace}/keys/key");
        http::send(&address, method, &path, &[header], "").await
    };
    let absent = ("if-none-match", "*");
    let created = send("PUT", "locks", absent).await;
    let tag = created.header("etag");
    let second = send("PUT", "locks", absent).await;
    assert_eq!(
        (created.status, second.status, second.header("etag")),
        (204, 412, tag)
    );
    assert_eq!(
        send("GET", "locks", ("accept", "*/*")).await.header("etag"),
        tag
    );
    let replaced = send("PUT", "locks", ("if-match", tag)).await;
    assert_eq!(send("DELETE", "locks", ("if-match", tag)).await.status, 412);
    assert_eq!(
        send("DELETE", "locks", ("if-match", replaced.header("etag")))
            .await
            .status,
        204
    );

    for (condition, status) in [
        (absent, 400),
        (("if-match", tag), 400),
        (("if-match", "*"), 400),
    ] {
        let refused = send("PUT", "default", condition).await;
        assert_eq!(refused.status, status);
        assert!(refused.body.contains("linearizable"), "{}", refused.body);
    }
    assert!(nodes[0].client().values("key").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_lone_member_does_not_pass_for_a_majority_of_three() {
    let mut nodes = cluster(1).await;
    let client = locks(&nodes).await;
    assert!(matches!(
        client.create("key", "x").await,
        Err(Error::NotApplied(_))
    ));
    grow(&mut nodes, 2).await;
    client.create("key", "x").await.unwrap();
}

/// `LOCK_SECONDS` sets the least duration.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn twenty_processes_never_hold_a_lock_twice_while_nodes_are_killed() {
    let seconds = std::env::var("LOCK_SECONDS").map_or(8, |seconds| seconds.parse().unwrap());
    // The test ends the holders. This limit ends them if the test is killed.
    let longest = (seconds + 600_u64).to_string();
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = process::three(directory.path(), &[]).await;
    let addresses: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
    create(addresses.clone()).await;
    let journal = directory.path().join("journal");
    let start = |holder: u32| {
        tokio::process::Command::new(process::program().with_file_name("lock"))
            .args(["--node", &addresses.join(","), "--seconds", &longest])
            .args(["--holder", &holder.to_string()])
            .stdout(
                File::options()
                    .create(true)
                    .append(true)
                    .open(&journal)
                    .unwrap(),
            )
            .kill_on_drop(true)
            .spawn()
            .expect("`cargo build --example lock` first")
    };
    let mut holders: Vec<_> = (0..20).map(start).collect();
    let written = || std::fs::read_to_string(&journal).unwrap();
    let next_turn = async || {
        let turns = || written().matches("released").count();
        let before = turns();
        eventually("a holder takes a turn", async || turns() > before).await;
    };
    let kills = seconds.div_ceil(3) as usize;
    for kill in 0..kills {
        tokio::join!(next_turn(), tokio::time::sleep(Duration::from_secs(2)));
        nodes[kill % 3].kill().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        nodes[kill % 3].restart().await;
    }
    next_turn().await;
    for holder in &mut holders {
        assert_eq!(holder.try_wait().unwrap(), None, "a holder has failed");
    }

    // The last turn may be in progress.
    let journal = written();
    let lines = journal.lines().collect::<Vec<_>>();
    let mut last = 0;
    for turn in lines.as_chunks::<2>().0 {
        let number: u64 = turn[0].strip_suffix(" acquired").unwrap().parse().unwrap();
        assert_eq!(turn[1], format!("{number} released"));
        assert!(number > last, "{number} after {last}");
        last = number;
    }
    println!("{} turns, {kills} kills", lines.len() / 2);
}

#[tokio::test(start_paused = true)]
async fn a_sweep_that_keeps_failing_is_a_problem_until_it_works() {
    let mut nodes = cluster(3).await;
    locks(&nodes).await;
    let client = nodes[0].client();
    let is_reported = async || {
        let problems = client.status().await.problems;
        let mut of_workers = problems.iter().filter(|problem| problem.kind == "worker");
        of_workers.any(|problem| problem.subject == "register sweep")
    };
    for node in &mut nodes[1..] {
        node.kill().await;
    }
    eventually("the sweep is reported", &is_reported).await;
    for node in &mut nodes[1..] {
        node.restart().await.unwrap();
    }
    eventually("the sweep works", async || !is_reported().await).await;
}
