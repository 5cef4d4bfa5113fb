//! Text from files, keys and nodes cannot command the terminal, or pass for a line of the program.

use std::fs;

use dynamokv_testkit::process::Process;
use serde_json::json;

use crate::program::{Dynamokv, single};

const HOSTILE: &str = "marker\x1b[2J\u{9b}2J\r\x07\nforged";

#[tokio::test(flavor = "multi_thread")]
async fn messages_have_no_control_characters() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.text(&["put", HOSTILE, HOSTILE]).await;

    let directory = tempfile::tempdir().unwrap();
    let rows = json!({"key": "k", HOSTILE: 1}).to_string();
    fs::write(directory.path().join("rows.jsonl"), rows).unwrap();
    let settings = format!("{} = 1", json!(HOSTILE));
    fs::write(directory.path().join("node.toml"), settings).unwrap();

    for args in [
        &["import", "rows.jsonl"][..],
        &["serve", "--print-config", "--config", "node.toml"],
        &["put", "k", "--file", HOSTILE],
        &["put", "k", "--file", HOSTILE, "--output", "json"],
        &["get", HOSTILE, "--output", "json"],
        &["settings", &format!("{HOSTILE}=1")],
        &["status", "--wait-ms", "marker\r\u{9b}2J"],
    ] {
        let output = shell
            .command(args)
            .current_dir(&directory)
            .output()
            .await
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();

        let is_plain = |line: &str| !line.contains(char::is_control) && !line.starts_with("forged");
        assert!(
            said.contains("marker") && said.lines().all(is_plain),
            "{args:?}: {said:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_gets_a_value_unchanged() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.text(&["put", "k", HOSTILE]).await;

    assert_eq!(shell.text(&["get", "k"]).await, format!("{HOSTILE}\n"));
    assert_eq!(
        shell.json(&["get", "k"]).await["values"][0]["value"]["text"],
        HOSTILE
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_of_a_node_cannot_begin_a_line() {
    let directory = tempfile::tempdir().unwrap();
    let forged = "a\nforged";
    let mut serve = Dynamokv::through([]).command(&["serve", "--single", "--engine=log"]);
    serve.args(["--zone", forged, "--name", forged, "--cluster", forged]);
    serve.args(["--listen=127.0.0.1:0", "--data-dir"]);
    let node = Process::run(serve.arg(directory.path())).await;

    let shell = Dynamokv::through([node.address.as_str()]);
    shell.text(&["put", "cart", "tea"]).await;
    for command in ["ring", "members", "status"] {
        let shown = shell.text(&[command]).await;
        assert!(shown.contains("forged"), "{shown}");
        assert!(!shown.contains("\nforged"), "{shown}");
    }
}
