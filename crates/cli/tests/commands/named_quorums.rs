//! Quorums by name and `--non-exclusive-nx`, as operators set, see and restore them.

use serde_json::{Value as Json, json};

use crate::backups::{export, fails, location, run, through};
use crate::program::{Dynamokv, single};
use crate::support::{Redis, TestNode, cluster_with, config, memory};

const CREATE_REDIS: &str = "keyspace create redis --read-quorum local --write-quorum local \
                            --non-exclusive-nx --non-atomic";

/// Returns R and W of a keyspace, each as its number and its name, and then `non_exclusive_nx`.
async fn shown(shell: &Dynamokv, name: &str) -> Json {
    let shown = run(shell, &format!("keyspace show {name}")).await;
    let fields = [
        "read_quorum",
        "read_quorum_name",
        "write_quorum",
        "write_quorum_name",
        "non_exclusive_nx",
    ];
    json!(fields.map(|field| &shown["keyspaces"][0][field]))
}

async fn says(shell: &Dynamokv, command: &str, code: i32, words: &str) {
    let (exit, said) = fails(shell, command).await;
    assert!(
        exit == code && said.contains(words),
        "{command}: {exit}, {said}"
    );
}

/// Starts a cluster of one node, and waits for nothing.
async fn with_redis_port() -> (TestNode, Dynamokv) {
    let mut config = config("n1");
    config.single = true;
    config.redis_listen = Some("127.0.0.1:0".to_owned());

    let node = TestNode::start(config).await;
    let shell = Dynamokv::through([node.address()]);
    (node, shell)
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_set_shown_and_removed_like_numbers() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);

    for (command, warning, settings) in [
        (
            "create k --read-quorum local --write-quorum 1",
            "in one zone",
            json!([null, "local", 1, null, false]),
        ),
        (
            "update k --read-quorum 1 --write-quorum each-zone --non-exclusive-nx",
            "in one zone",
            json!([1, null, null, "each-zone", true]),
        ),
        (
            "update k --read-quorum local --unset write-quorum",
            "in one zone",
            json!([null, "local", null, null, true]),
        ),
        (
            "update k --write-quorum local --unset read-quorum,non-exclusive-nx",
            "",
            json!([null, null, null, "local", false]),
        ),
    ] {
        says(&shell, &format!("keyspace {command}"), 0, warning).await;
        assert_eq!(shown(&shell, "k").await, settings, "{command}");
    }
    assert!(shell.text(&["keyspace", "list"]).await.contains(" local "));

    for (flags, reason) in [
        ("--read-quorum each-zone", "only for writes"),
        ("--write-quorum each_zone", "`local` or `each-zone`"),
        ("--write-quorum 0", "1 to 16"),
        ("--read-quorum local --unset read-quorum", "not both"),
    ] {
        says(&shell, &format!("keyspace update k {flags}"), 2, reason).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_names_in_a_cluster_without_zones() {
    let nodes = cluster_with(3, |number, config| {
        config.zone = format!("zone-{number}");
        config.partitions = 8;
        memory()
    })
    .await;
    let shell = through(&nodes);
    let create =
        "keyspace create k --read-quorum local --write-quorum each-zone --non-exclusive-nx";
    says(&shell, create, 0, "3 zones need 6 replicas").await;
    run(&shell, "put -k k key value").await;

    let (_directory, location) = location();
    run(
        &shell,
        &format!("backup create --to {location} --keyspaces k"),
    )
    .await;
    let alone = single().await;
    let other = Dynamokv::through([alone.address()]);
    run(
        &other,
        &format!("backup restore --from {location} --keyspaces k=copy --yes"),
    )
    .await;

    assert_eq!(shown(&other, "copy").await, shown(&shell, "k").await);
    assert_eq!(export(&other, "copy").await, export(&shell, "k").await);
    run(&other, "put -k copy key later").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_prepares_database_0_of_a_new_cluster() {
    let (node, shell) = with_redis_port().await;
    let mut early = Redis::connect(node.running().redis_address()).await;
    early.check("GET a", "$-1").await;

    run(&shell, CREATE_REDIS).await;
    let late = Redis::connect(node.running().redis_address()).await;
    for mut redis in [late, early] {
        redis
            .check(
                "SET a 1 NX EX 600; SET a 5 NX; INCR a; DEL a",
                "+OK; $-1; :2; :1",
            )
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn that_command_says_what_to_do_if_a_client_has_written_first() {
    let (node, shell) = with_redis_port().await;
    let mut redis = Redis::connect(node.running().redis_address()).await;
    redis.check("SET a 1", "+OK").await;

    says(&shell, CREATE_REDIS, 6, "`dynamokv keyspace drop`").await;
    redis.check("GET a", "$1 1").await;

    run(&shell, "keyspace drop redis --yes").await;
    run(&shell, CREATE_REDIS).await;
    let mut restarted = Redis::connect(node.running().redis_address()).await;
    restarted.check("SET a 2 NX; GET a", "+OK; $1 2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_lock_redis_clients_out_needs_consent() {
    let (node, shell) = with_redis_port().await;
    run(&shell, CREATE_REDIS).await;
    let mut redis = Redis::connect(node.running().redis_address()).await;
    redis.check("SET a text", "+OK").await;

    let unset = "keyspace update redis --unset read-quorum,write-quorum,non-exclusive-nx";
    says(&shell, unset, 7, "Redis clients").await;

    run(&shell, "keyspace update redis --unset non-exclusive-nx").await;
    redis
        .check("GET a; SET b 1 NX", "$4 text; -…--non-exclusive-nx")
        .await;
}
