//! Renewing a ttl, keeping it, and losing it.

use dynamokv_testkit::cluster;

use crate::program::{Dynamokv, exit, without_waits};

#[tokio::test(flavor = "multi_thread")]
async fn touch_and_keep_ttl_change_one_thing_each_and_a_put_names_them() {
    let nodes = cluster(3).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    let run = async |command: &str| {
        let output = shell.run(&command.split(' ').collect::<Vec<_>>()).await;
        (exit(&output), String::from_utf8(output.stderr).unwrap())
    };
    let quiet = async |command: &str| {
        let (code, said) = run(command).await;
        assert!(
            code == 0 && without_waits(&said).is_empty(),
            "{command}: {code}: {said}"
        );
    };
    let warns = async |command: &str| {
        let (code, said) = run(command).await;
        assert!(
            code == 0 && said.contains(" --ttl TIME") && said.contains("--keep-ttl"),
            "{said}"
        );
    };
    let shown = async |keyspace| {
        let value = &shell.json(&["get", "-k", keyspace, "k"]).await["values"][0];
        (value["value"]["text"].clone(), value["expires_ms"].as_u64())
    };
    assert_eq!(run("put k a --keep-ttl").await.0, 3);

    quiet("put k a --ttl 10m").await;
    let (_, first) = shown("default").await;
    quiet("put k b --keep-ttl").await;
    assert_eq!(shown("default").await, ("b".into(), first));
    let (code, said) = run("touch k --ttl 1h").await;
    assert!(code == 2 && said.contains("--kind last-writer"), "{said}");

    warns("put k c").await;
    quiet("put k d").await;
    warns("put k --ttl 1h").await;
    quiet("put k e --ttl never").await;

    quiet("keyspace create sessions --kind last-writer --ttl 30m").await;
    assert_eq!(run("touch -k sessions k").await.0, 3);
    quiet("put -k sessions k a").await;
    quiet("put -k sessions k b").await;
    quiet("touch -k sessions k").await;
    let (_, first) = shown("sessions").await;
    quiet("touch -k sessions k --ttl 1h").await;
    let (value, renewed) = shown("sessions").await;
    assert!(value == "b" && renewed > first);

    run("keyspace create locks --kind linearizable").await;
    let version = async |args: &[&str]| shell.json(args).await["version"].to_string();
    let first = version(&["put", "-k", "locks", "k", "a", "--ttl", "1h"]).await;
    let touch = format!("touch -k locks k --ttl 2h --if-version {first}");
    quiet(&touch).await;
    assert_eq!(run(&touch).await.0, 6);
    let present = version(&["get", "-k", "locks", "k"]).await;
    warns(&format!("put -k locks k b --if-version {present}")).await;
}
