//! The users' commands, run as a program against real nodes with the memory engine.

use dynamokv_client::{
    Change, Client, ClientConfig, Context, Error, NewValue, Options, QuorumMode,
};
use dynamokv_rpc::pb::PutRequest;

use crate::program::{Dynamokv, exit};
use crate::support::process::Process;
use crate::support::{TIMEOUT, TestNode, cluster, config, eventually, grow, http};

fn shell(nodes: &[TestNode]) -> Dynamokv {
    Dynamokv::through(nodes.iter().map(TestNode::address))
}

#[tokio::test(flavor = "multi_thread")]
async fn put_get_and_delete_work() {
    let nodes = cluster(3).await;
    let shell = shell(&nodes);
    let missing = shell.run(&["get", "cart"]).await;
    assert_eq!(
        (exit(&missing), missing.stdout.len()),
        (3, 0),
        "{missing:?}"
    );
    shell.text(&["put", "cart", "tea"]).await;
    shell.text(&["put", "cart", "milk"]).await;
    assert_eq!(
        shell.text(&["get", "cart"]).await,
        "milk\n",
        "what was read is replaced"
    );

    shell.text(&["put", "cart", "sugar", "--blind"]).await;
    let read = shell.json(&["get", "cart"]).await;
    let values = read["values"].as_array().unwrap();
    let mut texts: Vec<_> = values
        .iter()
        .map(|value| value["value"]["text"].as_str().unwrap())
        .collect();
    texts.sort_unstable();
    assert_eq!(texts, ["milk", "sugar"]);
    let unclear = shell.run(&["get", "cart", "--raw"]).await;
    assert_eq!(exit(&unclear), 6, "{unclear:?}");
    assert!(matches!(
        shell
            .text(&["get", "cart", "--sibling", "2"])
            .await
            .as_str(),
        "milk" | "sugar"
    ));
    assert_eq!(
        exit(&shell.run(&["get", "cart", "--sibling", "3"]).await),
        2
    );

    let context = read["context"].as_str().unwrap();
    let merged = shell
        .json(&["put", "cart", "milk, sugar", "--context", context])
        .await;
    assert_eq!(merged["what"], "written");
    assert_eq!(shell.text(&["get", "cart", "--raw"]).await, "milk, sugar");
    let foreign = shell
        .run(&["put", "other", "v", "--context", context])
        .await;
    assert_eq!(exit(&foreign), 2, "a context of another key: {foreign:?}");

    shell.text(&["put", "basket", "empty"]).await;
    let keys = shell.text(&["keys"]).await;
    let mut keys: Vec<_> = keys.lines().collect();
    keys.sort_unstable();
    assert_eq!(keys, ["basket", "cart"]);
    let some = shell
        .json(&["keys", "--prefix", "ca", "--limit", "5"])
        .await;
    assert_eq!(some["keys"], serde_json::json!([{ "text": "cart" }]));

    shell.text(&["delete", "cart"]).await;
    assert_eq!(exit(&shell.run(&["get", "cart"]).await), 3);
    assert_eq!(exit(&shell.run(&["delete", "cart"]).await), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_come_from_arguments_files_and_pipes_unchanged() {
    let nodes = cluster(1).await;
    // N is 3 and there is one node: only W = R = 1 can be had.
    let shell = shell(&nodes);
    let one = ["--replicas", "1"];
    let bytes: Vec<u8> = (0..=255).collect();
    let run_with_input = shell
        .run_with_input(&[&["put", "piped"], &one[..]].concat(), &bytes)
        .await;
    assert_eq!(exit(&run_with_input), 0, "{run_with_input:?}");
    let read = shell
        .run(&[&["get", "piped", "--raw"], &one[..]].concat())
        .await;
    assert_eq!(read.stdout, bytes);

    shell.create(&["docs"]).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("value");
    std::fs::write(&file, "from a file").unwrap();
    let file = file.to_str().unwrap();
    let put = [
        "put",
        "filed",
        "--file",
        file,
        "--content-type",
        "text/plain",
        "-k",
        "docs",
    ];
    shell.text(&[&put[..], &one[..]].concat()).await;
    let read = shell
        .json(&[&["get", "filed", "-k", "docs"], &one[..]].concat())
        .await;
    assert_eq!(read["values"][0]["value"]["text"], "from a file");
    assert_eq!(read["values"][0]["content_type"], "text/plain");
    let elsewhere = shell.run(&[&["get", "filed"], &one[..]].concat()).await;
    assert_eq!(
        exit(&elsewhere),
        3,
        "it is in another keyspace: {elsewhere:?}"
    );
    let nowhere = shell.run(&["put", "k", "--file", "/no/such/file"]).await;
    assert_eq!(exit(&nowhere), 1, "{nowhere:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_quorum_has_its_exit_code() {
    let mut nodes = cluster(3).await;
    let shell = shell(&nodes);
    nodes[1].kill().await;
    nodes[2].kill().await;
    let refused = shell
        .run(&["put", "k", "v", "--blind", "--strict", "--wait-ms", "3000"])
        .await;
    assert!(matches!(exit(&refused), 4 | 5), "{refused:?}");
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(message.contains("try:"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_saves_compares_and_draws_results() {
    let nodes = cluster(3).await;
    let shell = shell(&nodes);
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let kept = path("kept.json");
    let page = path("page.html");
    let bench = |more: &[&str]| {
        let base = [
            "bench",
            "a",
            "--records",
            "50",
            "--value",
            "100",
            "--duration",
            "0.5",
            // So that the first requests count, however long they take.
            "--warm-up",
            "0",
        ];
        [&base[..], more]
            .concat()
            .iter()
            .map(|arg| (*arg).to_owned())
            .collect::<Vec<_>>()
    };
    let run = async |args: Vec<String>| {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        shell.json(&args).await
    };
    let first = run(bench(&["--in-flight", "1,4", "--save", &kept])).await;
    let runs = first["runs"].as_array().unwrap();
    assert_eq!(runs.len(), 2);
    for run in runs {
        assert!(run["operations"].as_u64() > Some(0), "{run}");
        assert_eq!(
            (&run["failed"], &run["missing"]),
            (&0.into(), &0.into()),
            "{run}"
        );
        assert_eq!(run["actions"].as_array().unwrap().len(), 2, "{run}");
    }
    let second = run(bench(&[
        "--in-flight",
        "4",
        "--compare",
        &kept,
        "--report",
        &page,
    ]))
    .await;
    assert_eq!(second["compared"].as_array().unwrap().len(), 2, "{second}");
    assert!(std::fs::read_to_string(&page).unwrap().contains("</html>"));
    let piped = run(bench(&["--in-flight", "8", "--mode", "pipelined"])).await;
    assert_eq!(piped["about"]["mode"], "pipelined");
    assert!(piped["runs"][0]["operations"].as_u64() > Some(0), "{piped}");
    assert_eq!(piped["runs"][0]["failed"], 0, "{piped}");
    let open = run(bench(&["--rate", "50"])).await;
    assert_eq!(open["runs"][0]["plan"]["pace"]["rate"], 50.0);
    for (args, code) in [
        (&["bench", "e"][..], 2),
        (&["bench", "--in-flight", "0"], 2),
        (&["bench", "--rate", "-1"], 2),
        (&["bench", "--compare", "/no/such/file"], 1),
    ] {
        let wrong = shell.run(args).await;
        assert_eq!(exit(&wrong), code, "{args:?}: {wrong:?}");
    }
}

/// Starts a node in its own process.
pub(crate) async fn node(shell: &Dynamokv, args: &[&str]) -> Process {
    let common = [
        "--engine",
        "memory",
        "--listen",
        "127.0.0.1:0",
        "--partitions",
        "64",
        "--gossip-interval-ms",
        "50",
    ];
    Process::run(&mut shell.command(&[args, &common[..]].concat())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_join_and_replace_run_nodes() {
    let nobody = Dynamokv::through(["127.0.0.1:1"]);
    // Of two members the one with the lower id may replace the other without being told to.
    let lowest = ["--id", "0000000000000001"];
    let found = ["serve", "--bootstrap", "--name", "n1"];
    let first = node(&nobody, &[&found[..], &lowest].concat()).await;
    let seed = first.address.clone();
    let shell = Dynamokv::through([seed.as_str()]);
    let members = async |count: usize| {
        let ring = shell.json(&["ring"]).await;
        ring["members"].as_array().unwrap().len() == count && ring["open"].is_null()
    };
    eventually("the founder is a member", async || members(1).await).await;
    let unasked = nobody
        .run(&["join", "--engine", "memory", "--seed", &seed])
        .await;
    assert_eq!(exit(&unasked), 7, "{unasked:?}");
    let dry = ["join", "--engine", "memory", "--seed", &seed, "--dry-run"];
    let preview = nobody.json(&dry).await;
    assert_eq!(
        (&preview["ordered"], &preview["preview"]["partitions_short"]),
        (&false.into(), &64.into())
    );
    let join = ["join", "--yes", "--seed", &seed, "--name"];
    let mut second = node(&nobody, &[&join[..], &["n2"]].concat()).await;
    eventually("the second is a member", async || members(2).await).await;
    second.kill().await;

    let moved = ["replace", "n2", "--dry-run", "--zone=east", "--seed", &seed];
    let notes = String::from_utf8(nobody.run(&moved).await.stderr).unwrap();
    assert!(notes.contains("member to replace: n2"), "{notes}");
    assert!(notes.contains("has zone east and weight 100"), "{notes}");

    let replace = ["replace", "n2", "--yes", "--seed", &seed, "--name", "n3"];
    let _third = node(&nobody, &replace).await;
    eventually("the third is in the second's place", async || {
        let ring = shell.json(&["ring"]).await;
        let shares = ring["members"].as_array().unwrap();
        let names: Vec<_> = shares
            .iter()
            .map(|share| share["name"].as_str().unwrap())
            .collect();
        let mut names = names;
        names.sort_unstable();
        names == ["n1", "n3"] && ring["open"].is_null()
    })
    .await;
    let printed = nobody
        .text(&["serve", "--print-config", "--zone", "east"])
        .await;
    assert!(printed.contains("zone = \"east\""), "{printed}");
    assert_eq!(exit(&nobody.run(&["serve", "--replicas", "99"]).await), 2);
}

/// A value of the greatest size, different for each number.
fn large(number: u8) -> String {
    char::from(b'a' + number).to_string().repeat(4 << 20)
}

/// A client with long timeouts, for busy machines, whose writes reach all replicas.
async fn client_with_long_timeouts(nodes: &[TestNode]) -> Client {
    let config = ClientConfig {
        timeout: TIMEOUT,
        attempt_timeout: TIMEOUT,
        ..ClientConfig::default()
    };
    let seeds = nodes.iter().map(TestNode::address);
    let client = Client::connect_with(config, seeds).await.unwrap();
    client.with(Options {
        w: Some(3),
        mode: QuorumMode::Strict,
        ..Options::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn blind_writes_fail_at_the_sibling_limit_with_a_hint() {
    let nodes = cluster(3).await;
    let client = client_with_long_timeouts(&nodes).await;
    let nothing = Context::new();
    let mut refused = None;
    // Four fit, or fewer where a busy machine had one sent again.
    for number in 0..5 {
        let written = client.put_with("report", large(number), &nothing).await;
        refused = refused.or(written.err());
    }
    let error = refused.unwrap();
    assert!(
        matches!(&error, Error::Precondition(details) if details.attempts == 1),
        "{error}"
    );
    let blind = ["put", "report", "--blind"];
    let refused = shell(&nodes)
        .run_with_input(&blind, large(5).as_bytes())
        .await;
    assert_eq!(exit(&refused), 6);
    let printed = String::from_utf8(refused.stderr).unwrap();
    for words in [
        "20971520 bytes",
        "the limit is 16777216",
        "read and merge them, then write with their context",
    ] {
        assert!(error.to_string().contains(words), "{error}");
        assert!(printed.contains(words), "{printed}");
    }
    client.put("report", "merged").await.unwrap();
    client.put_with("report", "x", &nothing).await.unwrap();
}

/// One node has a greater limit than the others. They merge what it accepts, because replicas
/// accept every merged state.
#[tokio::test(flavor = "multi_thread")]
async fn every_client_can_read_merge_and_delete_a_key_above_the_limit() {
    let mut generous = config("n1");
    generous.bootstrap = true;
    generous.siblings_bytes_max = 1 << 30;
    generous.http_listen = Some("127.0.0.1:0".to_owned());
    let mut nodes = vec![TestNode::start(generous).await];
    grow(&mut nodes, 3).await;
    let taking = nodes[0].client();
    let pile_up = async |from: u8| {
        for number in from..from + 5 {
            let request = PutRequest {
                key: "report".into(),
                value: large(number).into(),
                w: Some(3),
                timeout_ms: Some(30_000),
                idempotency_key: vec![number].into(),
                ..PutRequest::default()
            };
            eventually("it is on all replicas", async || {
                taking.put_request(request.clone()).await.is_ok()
            })
            .await;
        }
    };

    pile_up(0).await;
    let client = client_with_long_timeouts(&nodes).await;
    let all = client.get("report").await.unwrap();
    assert_eq!((all.values.len(), all.siblings, all.more), (5, 5, false));
    let merged = client.modify("report", |siblings| {
        let first = siblings.iter().map(|sibling| sibling.bytes[0]);
        Change::Put(NewValue::new(Vec::from_iter(first)))
    });
    assert_eq!(merged.await.unwrap().value, Some("abcde".into()));

    pile_up(5).await;
    let address = nodes[0].running().http_address().unwrap();
    let path = "/v1/keyspaces/default/keys/report";
    let values = |page: &http::Answer| page.body.matches("dynamokv-clock: ").count();
    // A node that stood still, on a busy machine, closes its connections.
    let page = async |headers: &[(&str, &str)]| loop {
        if let Some(page) = http::try_send(address, "GET", path, headers, "").await {
            return page;
        }
    };
    let first = page(&[]).await;
    assert_eq!((first.status, first.header("dynamokv-more")), (300, "true"));
    let seen = first.header("dynamokv-context");
    let rest = page(&[("dynamokv-after", seen)]).await;
    assert!(!rest.head.contains("dynamokv-more"), "{}", rest.head);
    assert_eq!(values(&first) + values(&rest), 6);
    let merged = http::send(
        address,
        "PUT",
        path,
        &[("dynamokv-context", seen)],
        "merged",
    )
    .await;
    assert_eq!(merged.status, 204, "{}", merged.body);
    let left = client.get("report").await.unwrap();
    assert_eq!(left.values.len(), values(&rest) + 1);

    pile_up(10).await;
    let shell = shell(&nodes);
    let number = (left.values.len() + 5).to_string();
    shell.text(&["get", "report", "--sibling", &number]).await;
    let replaced = shell.json(&["put", "report", "one"]).await;
    assert_eq!(replaced["replaced"], left.values.len() + 5);
    assert_eq!(shell.text(&["get", "report"]).await, "one\n");

    pile_up(15).await;
    shell.text(&["delete", "report"]).await;
    assert_eq!(exit(&shell.run(&["get", "report"]).await), 3);
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_continues_when_its_log_is_not_read() {
    let nobody = Dynamokv::through(["127.0.0.1:1"]);
    let alone = [
        "--replicas",
        "1",
        "--read-quorum",
        "1",
        "--write-quorum",
        "1",
    ];
    let serve = ["serve", "--bootstrap", "--log", "trace"];
    // Its standard error is a pipe that is never read, and far more than that holds is logged.
    let mut process = node(&nobody, &[&serve[..], &alone].concat()).await;
    let shell = Dynamokv::through([process.address.as_str()]);
    for number in 0..30 {
        shell.text(&["put", "k", &number.to_string()]).await;
    }
    assert_eq!(shell.text(&["get", "k", "--raw"]).await, "29");
    assert!(process.terminate().await.success());
}
