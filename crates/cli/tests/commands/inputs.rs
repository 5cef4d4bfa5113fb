//! Each variable and setting takes effect, or is named in a refusal or a warning.

use crate::keyspaces::stderr;
use crate::program::{Dynamokv, exit, single};

/// Runs a command with one more variable. Returns its exit code and its error output.
async fn run(shell: &Dynamokv, variable: &str, line: &str) -> (i32, String) {
    let mut command = shell.command(&Vec::from_iter(line.split(' ')));
    let output = command.env(variable, "other").output().await.unwrap();
    (exit(&output), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_near_miss_stops_only_a_command_that_would_harm_the_default() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["other"]).await;

    shell.text(&["put", "key", "kept"]).await;

    for (variable, line, code, is_named) in [
        ("DYNAMOKV_KEYSPACES", "delete key", 2, true),
        ("DYNAMO_KV_KEYSPACE", "put key lost", 2, true),
        ("dynamokv_keyspace", "put key lost", 2, true),
        ("DYNAMOKV_PROFIL", "keyspace clear default --yes", 2, true),
        (
            "DYNAMOKV_PROFIL",
            "keyspace clear default --dry-run",
            0,
            true,
        ),
        ("DYNAMOKV_KEYSPACES", "get key", 0, true),
        ("DYNAMOKV_KEYSPACES", "put -k other key v", 0, true),
        ("DYNAMOKV_KEYSPACES", "-k other put key v", 0, true),
        ("DYNAMOKV_NODE", "put second v", 0, true),
        ("DYNAMOKV_IMAGE", "put second v", 0, true),
        ("DYNAMOKV_TLS_CRT", "serve --print-config", 0, true),
        ("DYNAMOKV_GATEWAY_ZONE", "put second v", 0, false),
        ("DYNAMODB_KEYSPACE", "put second v", 0, false),
    ] {
        let (ended, said) = run(&shell, variable, line).await;
        assert_eq!(
            (ended, said.contains(variable)),
            (code, is_named),
            "{variable} {line}: {said}"
        );
    }
    assert_eq!(shell.text(&["get", "key", "--raw"]).await, "kept");
}

#[tokio::test]
async fn a_setting_without_effect_is_named() {
    let shell = Dynamokv::through([]);
    let file = tempfile::NamedTempFile::new().unwrap();

    for (settings, warning) in [
        ("name = 'n1'", "DYNAMOKV_NAME overrides `name`"),
        (
            "sync-interval-ms = 5",
            ":1: `sync-interval-ms` has no effect",
        ),
        (
            "single = true\nreplicas = 3",
            ":2: `replicas` has no effect",
        ),
        (
            "engine = 'memory'\ndata-dir = 'data'",
            "`data-dir` has no effect",
        ),
        ("name = 'other'\nsingle = true\nreplicas = 1", ""),
    ] {
        std::fs::write(&file, settings).unwrap();
        let line = format!("serve --print-config --config {}", file.path().display());
        let (ended, said) = run(&shell, "DYNAMOKV_NAME", &line).await;
        assert_eq!((ended, said.is_empty()), (0, warning.is_empty()), "{said}");
        assert!(said.contains(warning), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slip_of_an_operator_is_named() {
    let node = single().await;
    let shell = Dynamokv::through([node.address(), node.address()]);
    shell.text(&["settings", "require-keyspaces=on"]).await;

    for (line, code, part) in [
        ("keyspace clear crats --yes", 3, "was not created"),
        (
            "token create a --role read --keyspace crats",
            0,
            "was not created",
        ),
        ("set-place --weight 50 --dry-run", 0, "no node is named"),
        ("bench a -k crats", 6, "`dynamokv keyspace create crats`"),
        ("certs node n1 --host [::1]", 2, "without brackets"),
        ("certs node n1 --host a.org,b.org", 2, "one host name"),
        ("certs node n1 --host 10.0.0.256", 2, "or IP address"),
    ] {
        let said = stderr(&shell, line, code).await;
        assert!(said.contains(part), "{line}: {said}");
    }

    let mut status = shell.command(&["status"]);
    let output = status.env("DYNAMOKV_TOKEN", "").output().await.unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("DYNAMOKV_TOKEN is empty"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_names_the_earlier_certificate_while_that_is_valid() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().to_str().unwrap();
    let certs =
        async |line: &str| stderr(&shell, &format!("certs {line} --dir {directory}"), 0).await;
    certs("create").await;
    certs("renew admin").await;

    let listed = shell.json(&["certs", "list", "--dir", directory]).await;
    for (list, warns) in [
        ("certificates", true),
        ("previous", false),
        ("certificates", false),
    ] {
        let serial = listed[list][0]["serial"].as_str().unwrap();
        let said = certs(&format!("deny {serial}")).await;
        assert_eq!(said.contains("still valid"), warns, "{said}");
    }
}
