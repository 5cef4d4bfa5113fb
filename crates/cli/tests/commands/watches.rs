//! `watch`, at a node and through a gateway.

use dynamokv_gateway::Gateway;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::time::timeout;

use crate::program::{Dynamokv, exit, single};
use crate::support::{TIMEOUT, eventually, gateway_config};

/// Returns what a watch prints before and after a command.
async fn around(shell: &Dynamokv, watch: &str, change: &str) -> String {
    let line = format!("watch --count 2 {watch}");
    let mut child = shell.command(&words(&line)).spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());

    let mut printed = String::new();
    let read = async {
        output.read_line(&mut printed).await.unwrap();
        shell.text(&words(change)).await;
        output.read_to_string(&mut printed).await.unwrap();
    };
    timeout(TIMEOUT, read).await.unwrap();

    assert!(child.wait().await.unwrap().success(), "{line}");
    printed
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_watch_prints_the_present_state_and_the_next() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let counts = async || exit(&shell.run(&words("counter add first 1")).await) == 0;
    eventually("counters are on", counts).await;

    for (watch, change, printed) in [
        ("theme", "put theme dark", "(no value)\ndark\n"),
        ("theme", "delete theme", "dark\n(no value)\n"),
        ("room --sort 1", "put room --sort 1 hi", "(no value)\nhi\n"),
        (
            "room --type range --reverse --limit 1",
            "put room --sort 2 bye",
            "1  hi\n\n2  bye\n\n",
        ),
        ("likes --type counter", "counter add likes 3", "0\n3\n"),
        ("tags --type set", "set add tags new", "(empty)\n\nnew\n\n"),
        (
            "cart --type map",
            "map add cart tea 2",
            "(empty)\n\ntea  2\n\n",
        ),
    ] {
        assert_eq!(around(&shell, watch, change).await, printed);
    }

    for wrong in [
        "watch a --limit 1",
        "watch a --type set --reverse",
        "watch a --type map --sort 1",
    ] {
        assert_eq!(exit(&shell.run(&words(wrong)).await), 2, "{wrong}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_passes_a_watch_on_and_json_has_a_line_for_each_state() {
    let node = single().await;
    let config = gateway_config([node.address()]);
    let gateway = Gateway::start(config).await.unwrap();
    let shell = Dynamokv::through(gateway.grpc_address());

    let printed = around(&shell, "theme --output json", "put theme dark").await;
    let parse = |line| serde_json::from_str::<serde_json::Value>(line).unwrap();
    let states = Vec::from_iter(printed.lines().map(parse));

    assert_eq!(states[0]["values"], serde_json::json!([]));
    assert_eq!(
        states[1]["values"],
        shell.json(&["get", "theme"]).await["values"]
    );
}
