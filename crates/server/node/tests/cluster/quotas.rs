//! A keyspace keeps its quotas, through whichever nodes it is used.

use std::time::Duration;

use dynamokv::rpc::pb::{DeleteRequest, GetRequest, PutRequest};
use dynamokv::{KEY_USAGE, UsageReport};
use dynamokv_client::{Context, Operation};
use dynamokv_testkit::{
    Client, TestNode, cluster, eventually, grow, holds_within, network, set_keyspace,
};
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use tokio::time::Instant;
use tonic::{Code, Status};

const KEYSPACE: &str = "limited";

fn put(key: &str, bytes: usize) -> PutRequest {
    PutRequest {
        keyspace: KEYSPACE.to_owned(),
        key: key.to_owned().into(),
        value: vec![b'v'; bytes].into(),
        ..PutRequest::default()
    }
}

fn assert_reached(refused: &Status, quota: &str) {
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains(quota), "{refused}");
}

/// Waits until every node has counted, each knows that, and the reports give these keys and bytes.
async fn await_usage(nodes: &[TestNode], expected: (u64, u64)) {
    for node in nodes {
        eventually(&format!("the usage is {expected:?}"), async || {
            let members = node.client().members().await;
            let texts = members.iter().filter_map(|of| of.details.get(KEY_USAGE));
            let reports = texts.filter_map(|text| UsageReport::find(text, KEYSPACE));
            let reports: Vec<UsageReport> = reports.collect();
            let copies = reports.iter().map(|report| report.share).sum::<u64>();
            let counted = reports.iter().filter(|report| report.share > 0).count();
            counted == nodes.len()
                && copies == 3 * UsageReport::WHOLE_RING
                && UsageReport::total(&reports) == Some(expected)
        })
        .await;
    }
}

/// Writes new keys of 8 bytes with values of 92, until each writer was refused 50 times in a row.
/// Returns their number, and the last refusal.
async fn fill(nodes: &[TestNode]) -> (u64, Status) {
    let writers = nodes.iter().enumerate().map(async |(writer, node)| {
        let client = node.client();
        let mut written = 0;
        let mut refusals = Vec::<Status>::new();
        while refusals.len() < 50 {
            let key = format!("{writer}-{written:06}");
            // A failed attempt may have been applied, and its sibling would count in the usage.
            let is_in_doubt = |status: &Status| status.code() != Code::FailedPrecondition;
            let request = PutRequest {
                replace: refusals.iter().any(is_in_doubt),
                ..put(&key, 92)
            };
            match client.put_request(request).await {
                Ok(_) => (written, refusals) = (written + 1, Vec::new()),
                Err(status) => {
                    refusals.push(status);
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        (written, refusals.pop().unwrap())
    });
    let mut ends = join_all(writers).await;
    (ends.iter().map(|end| end.0).sum(), ends.remove(0).1)
}

#[tokio::test(start_paused = true)]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn keys_and_bytes_stop_within_five_percent_of_their_quota() {
    for (settings, quota) in [
        ("keys-max=5000", "`keys-max` of 5000"),
        ("bytes-max=500000", "`bytes-max` of 500000"),
        ("keys-max=5000 linearizable", "`keys-max` of 5000"),
    ] {
        let nodes = cluster(5).await;
        set_keyspace(&nodes, KEYSPACE, settings).await;
        let (keys, refused) = fill(&nodes).await;
        assert!((4_750..=5_250).contains(&keys), "{keys} keys: {settings}");
        assert_reached(&refused, quota);
        await_usage(&nodes, (keys, keys * 100)).await;
        nodes[0].client().put("other", "v", b"").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_keyspace_takes_writes_that_do_not_grow_and_deletes_make_room() {
    for kind in ["", " linearizable"] {
        let nodes = cluster(3).await;
        let settings = format!("bytes-max=20 keys-max=2{kind}");
        set_keyspace(&nodes, KEYSPACE, &settings).await;
        let client = nodes[0].client();
        let context = client.put_request(put("a", 9)).await.unwrap().context;
        client.put_request(put("b", 4)).await.unwrap();
        await_usage(&nodes, (2, 15)).await;
        let refused = client.put_request(put("c", 1)).await.unwrap_err();
        assert_reached(&refused, "keys-max");

        let replace = |bytes| PutRequest {
            context: context.clone(),
            ..put("a", bytes)
        };
        let refused = client.put_request(replace(15)).await.unwrap_err();
        assert_reached(&refused, "bytes-max");
        let repeated = PutRequest {
            idempotency_key: "once".into(),
            ..replace(14)
        };
        let context = client.put_request(repeated.clone()).await.unwrap().context;
        await_usage(&nodes, (2, 20)).await;
        client.put_request(repeated).await.unwrap();

        let delete = DeleteRequest {
            keyspace: KEYSPACE.to_owned(),
            key: "a".into(),
            context,
            ..DeleteRequest::default()
        };
        client.delete_request(delete).await.unwrap();
        await_usage(&nodes, (1, 5)).await;
        eventually("there is room", async || {
            client.put_request(put("c", 1)).await.is_ok()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn keys_count_that_are_older_than_the_quota_a_start_or_a_member() {
    let mut nodes = cluster(3).await;
    set_keyspace(&nodes, KEYSPACE, "").await;
    let client = nodes[0].client();
    for number in 100..300 {
        let request = put(&number.to_string(), 10_000);
        client.put_request(request).await.unwrap();
    }
    let usage = (200, 200 * 10_003);
    set_keyspace(&nodes, KEYSPACE, "keys-max=100").await;
    await_usage(&nodes, usage).await;
    nodes[1].kill().await;
    nodes[1].restart().await.unwrap();
    grow(&mut nodes, 4).await;
    await_usage(&nodes, usage).await;
    for node in &nodes {
        let refused = node.client().put_request(put("new", 1)).await;
        assert_reached(&refused.unwrap_err(), "keys-max");
    }
    set_keyspace(&nodes, KEYSPACE, "keys-max=201").await;
    eventually("there is room", async || {
        client.put_request(put("new", 1)).await.is_ok()
    })
    .await;
}

/// Reads eight times through each client at once. Returns how many reads were accepted.
async fn read_through(clients: &[Client]) -> usize {
    let request = GetRequest {
        keyspace: KEYSPACE.to_owned(),
        key: "k".into(),
        ..GetRequest::default()
    };
    let through = clients.iter().cycle().take(8 * clients.len());
    let reads = join_all(through.map(|client| client.get_request(request.clone()))).await;
    for refused in reads.iter().filter_map(|read| read.as_ref().err()) {
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
        assert!(refused.message().contains("`requests-per-second` of 40"));
    }
    reads.iter().flatten().count()
}

/// 200 reads take 5 s, and would take a third of that if each node had the whole limit.
#[tokio::test(start_paused = true)]
async fn the_nodes_share_one_limit_of_requests() {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, KEYSPACE, "requests-per-second=40").await;
    let clients: Vec<Client> = nodes.iter().map(TestNode::client).collect();
    let time_of = async |reads: usize| {
        let began = Instant::now();
        let mut accepted = 0;
        let is_done = holds_within(Duration::from_secs(10), async || {
            accepted += read_through(&clients).await;
            accepted >= reads
        });
        assert!(is_done.await, "only {accepted} of {reads} were accepted");
        began.elapsed()
    };
    // Empties the buckets, and lets the nodes learn of each other's demand.
    time_of(160).await;
    let took = time_of(200).await;
    assert!(took > Duration::from_millis(2_500), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_listing_of_several_pages_counts_as_one_request() {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, KEYSPACE, "").await;
    let client = network::connect([nodes[0].address()]).await;
    let client = client.unwrap().in_keyspace(KEYSPACE);
    let puts = (0..1_500).map(|number| Operation::put(number.to_string(), "v", Context::new()));
    for done in client.batch(puts).await {
        done.unwrap();
    }

    set_keyspace(&nodes, KEYSPACE, "requests-per-second=1").await;
    let keys: Vec<_> = client.keys().try_collect().await.unwrap();
    assert_eq!(keys.len(), 1_500);
}
