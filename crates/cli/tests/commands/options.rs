//! An option takes effect or is named in a warning, and a default does no harm.

use dynamokv_testkit::{TestNode, without_catalog};

use crate::keyspaces::stderr;
use crate::program::{Dynamokv, single};

const SHORT: &str = "--records 1 --duration 0.1 --warm-up 0";

#[tokio::test(flavor = "multi_thread")]
async fn an_option_without_effect_is_named() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    stderr(&shell, "map add cart milk", 0).await;
    stderr(&shell, "put drink tea", 0).await;

    for (command, warning) in [
        ("map get cart milk --raw -o json", "--output json"),
        ("get drink --raw -o json", "--output json"),
        ("token create a --role read", "limits nothing"),
        (
            "token create b --role read --role operate --keyspace k",
            "not limit the role `operate`",
        ),
        ("certs deny 01", "limits nothing"),
    ] {
        let said = stderr(&shell, command, 0).await;
        assert!(said.contains(warning), "{command}: {said}");
    }

    let unused = "--arrivals even --in-flight-max 2 --exponent 2 --contexts read";
    let said = stderr(&shell, &format!("bench get {SHORT} {unused}"), 0).await;
    for option in unused.split(' ').step_by(2) {
        assert!(said.contains(&format!("{option} has no effect")), "{said}");
    }

    let read = shell.json(&["get", "drink"]).await;
    let context = read["context"].as_str().unwrap();
    let said = stderr(&shell, &format!("get drink --after {context}"), 3).await;
    assert!(said.contains("--after skips"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bounds_of_a_delete_are_decoded() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    for sort in ["c", "y", "z"] {
        stderr(&shell, &format!("put key 1 --sort {sort}"), 0).await;
    }

    let y_to_z = "--encoded --from base64:eQ== --to base64:eg==";
    stderr(&shell, &format!("delete key --items {y_to_z}"), 0).await;
    assert_eq!(shell.text(&["range", "key"]).await, "c  1\nz  1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_has_its_own_keyspace_even_if_keyspaces_are_required() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let key = "user0000000000000000";
    shell.text(&["put", key, "mine"]).await;
    shell.text(&["settings", "require-keyspaces=on"]).await;

    for mode in ["unary", "pipelined"] {
        let line = format!("bench a {SHORT} --exponent 0.5 --mode {mode}");
        let results = shell.json(&Vec::from_iter(line.split(' '))).await;
        assert_eq!(results["runs"][0]["plan"]["pattern"]["exponent"], 0.5);

        assert_eq!(shell.text(&["get", key]).await, "mine\n");
        stderr(&shell, &format!("get {key} -k bench"), 0).await;
        stderr(&shell, "keyspace drop bench --yes", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_shows_a_switch_only_while_it_is_off() {
    let switches = async |node: &TestNode| {
        let table = Dynamokv::through([node.address()])
            .text(&["settings"])
            .await;
        let rows = table.lines().filter(|row| row.contains(" on: "));
        Vec::from_iter(rows.filter_map(|row| Some(row.split_once(' ')?.0.to_owned())))
    };

    let mut node = single().await;
    assert!(switches(&node).await.is_empty());

    node.stop().await;
    without_catalog(node.disk().as_ref(), "0 0000000000000000").unwrap();
    node.restart().await.unwrap();
    assert_eq!(switches(&node).await, ["format-11", "require-keyspaces"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_json_of_settings_lists_switches_that_are_on() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);

    let table = shell.text(&["settings"]).await;
    assert!(table.contains("\nfeature-delay-s  "), "{table}");
    assert!(!table.contains("\ncatalog "), "{table}");

    let json = shell.json(&["settings"]).await;
    let mut settings = json["settings"].as_array().unwrap().iter();
    assert!(settings.any(|it| it["name"] == "catalog" && it["value"] == "on"));
}
