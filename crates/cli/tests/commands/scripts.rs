//! The commands in scripts: pipes, files, keys that are no text, and options from elsewhere.
#![cfg(target_os = "linux")]

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::process::Output;

use crate::program::{Dynamokv, exit, single};
use crate::support::reserved_address;

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Unlike `output`, keeps the streams that the command was given.
async fn ended(command: &mut tokio::process::Command) -> Output {
    command.spawn().unwrap().wait_with_output().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_pipe_keeps_the_exit_code_and_a_full_disk_fails() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.text(&["put", "timed", "v", "--ttl", "1h"]).await;
    let closed = || std::io::pipe().unwrap().1;
    for (args, code) in [
        (&["get", "timed"][..], 0),
        (&["keys"], 0),
        (&["--help"], 0),
        (&["get", "missing"], 3),
        (&["get", "missing", "-o", "json"], 3),
        (&["get", "--token", "dkv_c2VjcmV0", "k"], 2),
        (&["no-command"], 2),
    ] {
        let output = ended(shell.command(args).stdout(closed()).stderr(closed())).await;
        assert_eq!(exit(&output), code, "{args:?}");
        if code == 0 {
            let output = ended(shell.command(args).stdout(closed())).await;
            assert_eq!(said(&output), "", "{args:?}");
            let full = File::create("/dev/full").unwrap();
            let output = ended(shell.command(args).stdout(full)).await;
            assert_eq!(exit(&output), 1, "{args:?}: {output:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn get_says_when_its_output_is_not_the_value() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.text(&["put", "word", "tea"]).await;
    shell.text(&["put", "lines", "a = 1\n"]).await;
    shell.run_with_input(&["put", "binary"], b"\xff\0").await;
    shell.text(&["put", "two", "tea"]).await;
    shell.text(&["put", "two", "milk", "--blind"]).await;
    for key in ["word", "lines", "binary", "two"] {
        let piped = shell.run(&["get", key]).await;
        assert_eq!(said(&piped).contains("--raw"), key != "word", "{piped:?}");
        let file = tempfile::tempfile().unwrap();
        let filed = ended(shell.command(&["get", key]).stdout(file)).await;
        assert!(said(&filed).contains("--raw"), "{key}: {filed:?}");
    }
    assert_eq!(shell.text(&["get", "binary"]).await, "/wA=\n");
    assert_eq!(exit(&shell.run(&["get", "two", "--sibling", "0"]).await), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_listed_key_can_be_read_and_deleted_by_its_line() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let keys: [&[u8]; 6] = [
        b"a b",
        b"id-\x9f\x01",
        b"a\tb",
        b"a\\tb",
        b"line\n",
        b"base64:YSBi",
    ];
    for key in keys.map(OsStr::from_bytes) {
        let put = ended(shell.command(&["put"]).args([key, key])).await;
        assert_eq!(exit(&put), 0, "{put:?}");
    }
    shell.text(&["put", "--encoded", "base64:AA==", "v"]).await;
    let literal = shell.run(&["get", "base64:AA=="]).await;
    assert!(said(&literal).contains("--encoded"), "{literal:?}");
    assert_eq!(exit(&shell.run(&["get", "--encoded", "base64:!"]).await), 2);

    let mut values = Vec::new();
    for line in shell.text(&["keys"]).await.lines() {
        values.push(shell.run(&["get", "--raw", "--encoded", line]).await.stdout);
        shell.text(&["delete", "--encoded", line]).await;
    }
    assert!(
        keys.iter().all(|key| values.contains(&key.to_vec())),
        "{values:?}"
    );
    assert_eq!(shell.text(&["keys"]).await, "");

    shell.text(&["put", "room", "--sort", "a\n", "v"]).await;
    let range = ["range", "room", "--encoded", "--from", "base64:YQo="];
    assert_eq!(shell.text(&range).await, "base64:YQo=  v\n");
    shell
        .text(&["delete", "room", "--encoded", "--sort", "base64:YQo="])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn options_may_precede_the_command() {
    let node = single().await;
    let live = node.address();
    let dead = reserved_address();
    Dynamokv::through([live]).create(&["shop"]).await;
    let shell = Dynamokv::through([dead.as_str()]);
    shell
        .text(&["-n", live, "-k", "shop", "--wait-ms=30000", "put", "k", "v"])
        .await;
    assert_eq!(
        shell
            .text(&["-n", &dead, "get", "k", "-kshop", "-n", live])
            .await,
        "v\n"
    );
    shell.text(&["-n", live, "keyspace", "list"]).await;
    shell.text(&["keyspace", "-n", live, "list"]).await;
    for (args, code) in [
        (&["-n", live, "status", "-n", &dead][..], 4),
        (&["-n", live, "serve", "--print-config"], 2),
        (&["-n", live, "-k", "shop", "keyspace", "show", "other"], 2),
        (&["--token", "dkv_c2VjcmV0", "-n", live, "status"], 2),
    ] {
        assert_eq!(exit(&shell.run(args).await), code, "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_profile_has_defaults_and_its_errors_have_lines() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["shop", "other"]).await;

    shell.text(&["put", "k", "v", "-k", "shop"]).await;
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("dynamokv")).unwrap();
    let run = async |profile: &[u8], args: &[&str]| {
        std::fs::write(home.path().join("dynamokv/profile.toml"), profile).unwrap();
        let mut command = shell.command(args);
        ended(
            command
                .env("XDG_CONFIG_HOME", home.path())
                .env_remove("DYNAMOKV_NODES"),
        )
        .await
    };
    let nodes = [&reserved_address(), node.address(), node.address()];
    let profile = format!("\u{feff}node = {nodes:?}\r\nkeyspace = 'shop'\r\nwait-ms = 9000");
    let read = run(profile.as_bytes(), &["get", "k"]).await;
    assert_eq!(read.stdout, b"v\n", "{read:?}");
    assert_eq!(
        exit(&run(profile.as_bytes(), &["-k", "other", "get", "k"]).await),
        3
    );

    for (profile, reason) in [
        (&b"\nnode = n1:7070"[..], "profile.toml, line 2: "),
        (b"\n\ntls = ''", "line 3: `tls` is empty"),
        (b"tls = 'on'", "line 1: `tls` is invalid"),
        (b"node = 'n1'", "the port is missing"),
        (b"output = 'yaml'", "one of table, json"),
        (b"nodes = 'n1:7070'", "`nodes` is unknown"),
        (b"\xff\xfen\0", "UTF-16"),
    ] {
        let refused = run(profile, &["get", "k"]).await;
        assert_eq!(exit(&refused), 2, "{refused:?}");
        assert!(said(&refused).contains(reason), "{refused:?}");
        for args in [&["serve", "--print-config"], &["get", "--help"]] {
            assert_eq!(exit(&run(profile, args).await), 0, "{args:?}");
        }
    }
    let mut homeless = shell.command(&["status"]);
    let status = ended(homeless.env("XDG_CONFIG_HOME", "/dev/null")).await;
    assert_eq!(exit(&status), 0, "{status:?}");
}
