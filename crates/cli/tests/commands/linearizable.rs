//! Counting, and retrying or settling a write.

use dynamokv_testkit::{TestNode, cluster, eventually};

use crate::program::{Dynamokv, exit};

/// Runs a command in the keyspace `exact`. Returns its exit code and its output.
async fn run(shell: &Dynamokv, command: &str) -> (i32, String) {
    let args = Vec::from_iter(["-k", "exact"].into_iter().chain(command.split(' ')));
    let output = shell.run(&args).await;
    let printed = String::from_utf8_lossy(&output.stdout);
    (exit(&output), printed.trim_end().to_owned())
}

async fn start() -> (Vec<TestNode>, Dynamokv) {
    let nodes = cluster(3).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    shell
        .text(&["keyspace", "create", "exact", "--kind", "linearizable"])
        .await;
    eventually("the keyspace counts", async || {
        run(&shell, "increment probe").await.0 == 0
    })
    .await;
    (nodes, shell)
}

#[tokio::test(flavor = "multi_thread")]
async fn increment_prints_the_number_and_keeps_it_within_bounds() {
    let (_nodes, shell) = start().await;
    for (command, code, printed) in [
        ("increment n --ttl 1h", 0, "1"),
        ("increment n +5", 0, "6"),
        ("increment n -8 --min -2", 0, "-2"),
        ("increment n -1 --min -2", 6, ""),
        ("increment n 3 --max 0", 6, ""),
        ("increment n -9223372036854775808", 6, ""),
        ("increment n 9223372036854775808", 2, ""),
        ("increment n --min 1 --max 0", 2, ""),
        ("increment n --age 1s", 2, ""),
        ("increment n -k default", 2, ""),
        ("get n", 0, "-2"),
    ] {
        assert_eq!(
            run(&shell, command).await,
            (code, printed.to_owned()),
            "{command}"
        );
    }
    let counted = shell.json(&["increment", "-k", "exact", "n"]).await;
    let read = shell.json(&["get", "-k", "exact", "n"]).await;
    assert_eq!(counted["value"], -1);
    assert_eq!(counted["version"], read["version"]);
    assert!(read["values"][0]["expires_ms"].is_u64());
    run(&shell, "put n text").await;
    assert_eq!(run(&shell, "increment n").await.0, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_applied_once_and_never_after_it_is_settled() {
    let (_nodes, shell) = start().await;
    let began = dynamokv_testkit::now_ms();
    let version = async |command: &str| {
        let (code, printed) = run(&shell, &format!("{command} -o json")).await;
        assert_eq!(code, 0, "{command}");
        let json: serde_json::Value = serde_json::from_str(&printed).unwrap();
        json["version"].as_u64().unwrap()
    };
    let writes = ["put k 5", "increment k", "touch k --ttl 1h", "delete k"];
    for (name, write) in writes.into_iter().enumerate() {
        let first = version(&format!("{write} --idempotency-key {name}")).await;
        let flags = format!("--idempotency-key {name} --sent-ms {began}");
        assert_eq!(version(&format!("{write} {flags}")).await, first, "{write}");
        assert_eq!(
            version(&format!("settle k {flags}")).await,
            first,
            "{write}"
        );
    }
    let settled = run(&shell, "settle k --idempotency-key late --age 0s").await;
    assert_eq!(settled, (3, "not applied".to_owned()));
    assert_eq!(run(&shell, "increment k --idempotency-key late").await.0, 6);
    assert_eq!(run(&shell, "get k").await.0, 3);
    assert_eq!(run(&shell, "settle k").await.0, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_option_is_to_be_left_out() {
    let (_nodes, shell) = start().await;
    for (args, advice) in [
        (["range", "k"].as_slice(), "another kind"),
        (&["keys", "--items"], "another kind"),
        (&["get", "k", "--sort", "a"], "another kind"),
        (&["get", "k", "--quorum", "1"], "leave it out"),
    ] {
        let output = shell.run(&[args, &["-k", "exact"]].concat()).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(advice), "{args:?}: {error}");
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_outcome_comes_with_the_command_that_settles_it() {
    let (mut nodes, shell) = start().await;
    for node in &mut nodes[1..] {
        node.kill().await;
    }
    // Without a majority a retry is always unknown.
    let retry = "increment -k exact -o json --idempotency-key a&b --age 1ms --wait-ms 5000 --";
    let unread = "put k v --idempotency-key b --age 1s --wait-ms 500";
    assert_eq!(run(&shell, unread).await.0, 5, "also if its read fails");
    let args = Vec::from_iter(retry.split(' ').chain(["-it's $odd"]));
    let output = shell.run(&args).await;
    assert_eq!(exit(&output), 5, "{output:?}");
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    let mut quotes = error["error"]["advice"].as_str().unwrap().split('`');
    let settle = quotes
        .find_map(|quote| quote.strip_prefix("dynamokv settle "))
        .unwrap();
    for node in &mut nodes[1..] {
        node.restart().await.unwrap();
    }
    let script = format!("exec \"$0\" settle {settle}");
    eventually("the write is settled", async || {
        let mut sh = tokio::process::Command::new("sh");
        let sh = sh.args(["-c", &script, env!("CARGO_BIN_EXE_dynamokv")]);
        exit(&sh.output().await.unwrap()) == 3
    })
    .await;
    let first = [
        "increment",
        "-k",
        "exact",
        "--idempotency-key",
        "a&b",
        "--",
        "-it's $odd",
    ];
    let late = shell.run(&first).await;
    assert!(
        String::from_utf8_lossy(&late.stderr).contains("was settled"),
        "{late:?}"
    );
}
