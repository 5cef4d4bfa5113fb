//! Export and import, by files and pipes.

use std::fs;

use dynamokv_testkit::eventually;
use serde_json::json;
use tokio::process::Command;

use crate::backups::run;
use crate::program::{Dynamokv, exit, limited, single};
use crate::support::{TestNode, cluster};

const EXPORT: &str = r#"{"key":"007","values":[{"value":"=1+1","expires_ms":null}]}
{"key":"cart","values":[{"value":"milk","expires_ms":null},{"value":"tea\r\n","content_type":"text/plain","expires_ms":null}]}
{"key":"room","sort":"1","values":[{"value":"","expires_ms":EXPIRY}]}
{"key_base64":"/wA=","values":[{"value_base64":"/v8=","expires_ms":null}]}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_value_comes_back_from_both_formats() {
    let nodes = cluster(4).await;
    let shell = Dynamokv::through(nodes.iter().map(TestNode::address));
    shell.create(&["first", "second", "third"]).await;
    let expected = EXPORT.replace(
        "EXPIRY",
        &(crate::support::now_ms() + 3_600_000).to_string(),
    );
    let mut file = expected.clone();
    for (keyspace, format) in [("first", "csv"), ("second", "jsonl"), ("third", "jsonl")] {
        for written in ["4 records written", "0 records written"] {
            let output = shell
                .run_with_input(&["import", "-k", keyspace], file.as_bytes())
                .await;
            assert!(
                String::from_utf8_lossy(&output.stdout).contains(written),
                "{output:?}"
            );
        }
        file = shell
            .text(&["export", "-k", keyspace, "--format", format])
            .await;
    }
    let mut lines: Vec<&str> = file.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, expected.lines().collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_row_of_a_key_holds_wherever_the_others_are() {
    let nodes = cluster(4).await;
    let shell = Dynamokv::through(nodes.iter().map(TestNode::address));
    let rows: String = (0..6_000)
        .map(|row| format!("k{},{row}\n", row % 50))
        .collect();
    let import = ["import", "--key", "id", "--value", "row"];
    let output = shell
        .run_with_input(&import, format!("id,row\n{rows}").as_bytes())
        .await;
    assert!(output.status.success(), "{output:?}");
    let export = shell.text(&["export"]).await;
    for row in 5_950..6_000 {
        let line = format!(
            r#"{{"key":"k{}","values":[{{"value":"{row}","expires_ms":null}}]}}"#,
            row % 50
        );
        assert!(export.contains(&line), "{line}\n{export}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_the_file_or_the_cluster_refuses_can_be_imported_later() {
    let node = single().await;
    let directory = tempfile::tempdir().unwrap();
    let shell = Dynamokv::through([node.address()]);
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    shell
        .text(&[
            "keyspace",
            "create",
            "default",
            "--value-bytes-max",
            "16",
            "--ttl",
            "1h",
        ])
        .await;
    fs::write(
        path("people.csv"),
        "id;name\r\n1;Ada\r\n;Bob\r\n3;Charles Babbage\r\n",
    )
    .unwrap();
    let output = shell
        .run(&["import", &path("people.csv"), "--key", "id"])
        .await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        exit(&output) == 2 && said.contains("line 3") && said.contains("line 4"),
        "{said}"
    );
    assert!(shell.json(&["get", "1"]).await["values"][0]["expires_ms"].is_u64());

    let rejects = path("people.rejected.csv");
    fs::write(
        &rejects,
        fs::read_to_string(&rejects)
            .unwrap()
            .replace(";Bob", "2;Bob"),
    )
    .unwrap();
    shell
        .text(&[
            "keyspace",
            "update",
            "default",
            "--unset",
            "value-bytes-max",
        ])
        .await;
    shell.text(&["import", &rejects, "--key", "id"]).await;
    assert_eq!(
        shell.json(&["export", "--to", &path("all.csv")]).await["records"],
        3
    );
    assert_eq!(shell.text(&["get", "2"]).await, "{\"name\":\"Bob\"}\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn several_files_read_like_one_and_each_keeps_its_own_rejected_rows() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let [first, second, rejects] = ["a.csv", "b.jsonl", "a.rejected.csv"].map(path);
    fs::write(&first, "id,v\n1,old\n2,x\n,y\n").unwrap();
    fs::write(&second, "{\"id\":1,\"v\":\"new\"}\n{\"id\":3}\n").unwrap();
    let import = async |further: &[&str]| {
        let options = ["import", "--key=id", "--value=v", &first];
        let output = shell.run(&[&options, further].concat()).await;
        (exit(&output), String::from_utf8(output.stderr).unwrap())
    };

    for wrong in [&path("typo.csv"), "redis://127.0.0.1:1"] {
        assert_ne!(import(&[wrong]).await.0, 0);
    }
    assert_eq!(import(&[&second, "--rejects", &rejects]).await.0, 2);
    assert_eq!(shell.text(&["export"]).await, "");

    let (code, said) = import(&[&second]).await;
    assert!(
        code == 2 && said.contains("b.jsonl, line 1: duplicate"),
        "{said}"
    );
    assert_eq!(shell.text(&["get", "1"]).await, "new\n");
    assert_eq!(fs::read_to_string(&rejects).unwrap(), "id,v\n,y\n");
    let of_second = fs::read_to_string(path("b.rejected.jsonl")).unwrap();
    assert_eq!(of_second, "{\"id\":3}\n");

    // A pattern such as `*.csv` now names the corrected rows too.
    fs::write(&rejects, "id,v\n4,y\n").unwrap();
    let (code, said) = import(&[&rejects]).await;
    assert!(
        code == 2 && said.contains("would replace this file"),
        "{said}"
    );
    assert_eq!(fs::read_to_string(&rejects).unwrap(), "id,v\n4,y\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_that_would_be_out_of_order_write_nothing_until_they_are_padded() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let until = crate::support::now_ms() / 1_000 + 3_600;
    let row = |no| format!("{{\"id\":\"ada\",\"no\":{no},\"until\":{until}}}\n");
    let file = [9, 10].map(row).concat();
    let import = "import --key=id --sort=no --expires=until --expires-unit=s --sort-digits=3";
    let import = Vec::from_iter(import.split(' '));

    let output = shell.run_with_input(&import[..5], file.as_bytes()).await;
    assert_eq!(exit(&output), 2);
    assert_eq!(shell.text(&["export"]).await, "");

    let output = shell.run_with_input(&import, file.as_bytes()).await;
    assert_eq!(exit(&output), 0, "{output:?}");
    let export = shell.text(&["export"]).await;
    let items = export.lines().map(|line| {
        let item: serde_json::Value = serde_json::from_str(line).unwrap();
        json!([item["sort"], item["values"][0]["expires_ms"]])
    });
    let expected = ["009", "010"].map(|sort| json!([sort, until * 1_000]));
    assert_eq!(Vec::from_iter(items), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_warns_as_the_import_does_and_writes_nothing() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("songs.tsv");
    fs::write(&file, "a\t\"Live\nb\t12\"\na \tx\n\ty\n").unwrap();
    let import = [
        "import",
        file.to_str().unwrap(),
        "--columns=id,title",
        "--key=id",
        "--no-quotes",
        "-ojson",
    ];

    let dry = shell.run(&[&import[..], &["--dry-run"]].concat()).await;
    let shown: serde_json::Value = serde_json::from_slice(&dry.stdout).unwrap();
    assert_eq!(shown["first"][1]["key"]["text"], "b");
    assert_eq!(
        shown["records"],
        json!({"valid": 3, "expired": 0, "rejected": 1, "duplicates": 1})
    );
    assert_eq!(shell.text(&["export"]).await, "");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);

    for output in [dry, shell.run(&import).await] {
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(exit(&output), 2);
        for warning in [
            "line 3: duplicate key \"a\"",
            "line 3: the spaces",
            "line 4: the key",
        ] {
            assert!(said.contains(warning), "{said}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclosed_quote_is_named_in_little_memory() {
    let node = single().await;
    let script = r#"{ printf 'id,v\n1,"open\n'; yes '2,"",text' | head -c 300000000; } |
        (ulimit -d 262144 && exec "$0" import --key id --node "$1")"#;
    let output = Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_dynamokv"), node.address()])
        .output()
        .await
        .unwrap();

    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("line 2: a quote is not closed"), "{said}");
    assert_eq!(exit(&output), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_key_share_the_text_of_its_expiry() {
    let node = single().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let padding = " ".repeat(2 << 20);
    let expiry = format!(r#"{{"key":"k","type":"expiry","expires_ms":null{padding}}}"#);
    let member = |name| format!("\n{{\"key\":\"k\",\"type\":\"set\",\"member\":\"{name}\"}}");
    let members: String = (0..250).map(member).collect();
    fs::write(&file, expiry + &members).unwrap();

    let mut import = limited("-d 262144");
    import.args(["import", "--dry-run", "--node", node.address()]);
    let output = import.arg(file.path()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_fits_the_name_of_its_file_or_warns() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["copy"]).await;

    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    shell.text(&["put", "cart", "tea"]).await;

    shell.text(&["export", "--to", &path("all.tsv")]).await;
    assert!(
        fs::read_to_string(path("all.tsv"))
            .unwrap()
            .contains("cart\t\ttea\t")
    );

    let packed = path("all.csv.gz");
    shell.text(&["export", "--to", &packed]).await;
    let text = Command::new("gzip").args(["-dc", &packed]).output().await;
    assert!(String::from_utf8_lossy(&text.unwrap().stdout).contains("cart,,tea,"));
    shell.text(&["import", &packed, "-k", "copy"]).await;
    assert_eq!(shell.text(&["get", "-k", "copy", "cart"]).await, "tea\n");

    let bytes = fs::read(&packed).unwrap();
    let cut = shell
        .run_with_input(&["import"], &bytes[..bytes.len() - 12])
        .await;
    assert_eq!(exit(&cut), 1, "{cut:?}");

    let output = shell.run(&["export", "--to", &path("all.zip")]).await;
    assert!(String::from_utf8_lossy(&output.stderr).contains("gets JSON Lines"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_export_leaves_only_the_earlier_file() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let value = "x".repeat(100_000);
    let rows: String = (0..50).map(|key| format!("{key},{value}\n")).collect();
    let imported = shell
        .run_with_input(&["import", "--columns=key,value"], rows.as_bytes())
        .await;
    assert!(imported.status.success(), "{imported:?}");

    let directory = tempfile::tempdir().unwrap();
    let files = || fs::read_dir(&directory).unwrap().count();
    let file = directory.path().join("all.csv");
    fs::write(&file, "earlier").unwrap();

    for signal in ["-INT", "-TERM"] {
        let export = ["export", "--rate=0.01", "--to", file.to_str().unwrap()];
        let child = shell.command(&export).spawn().unwrap();
        eventually("the export has begun", async || files() == 2).await;
        let pid = child.id().unwrap().to_string();
        Command::new("kill")
            .args([signal, &pid])
            .status()
            .await
            .unwrap();

        assert_eq!(exit(&child.wait_with_output().await.unwrap()), 4);
        assert_eq!(files(), 1);
        assert_eq!(fs::read_to_string(&file).unwrap(), "earlier");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_rejects_what_the_keyspace_would() {
    let mut node = single().await;
    let shell = Dynamokv::through([node.address()]);
    run(
        &shell,
        "keyspace create small --last-writer --value-bytes-max 4 --ttl-max 1h",
    )
    .await;
    run(&shell, "settings require-keyspaces=on").await;

    let rows = [
        json!({"key": "fits", "value": "1234"}),
        json!({"key": "large", "value": "12345"}),
        json!({"key": "k".repeat(70_000), "value": "1"}),
        json!({"key": "lasting", "values": [{"value": "1", "expires_ms": null}]}),
        json!({"key": "two", "values": [{"value": "1"}, {"value": "2"}]}),
    ];
    let rows = rows.map(|row| row.to_string()).join("\n");
    let rejected = async |keyspace, option| {
        let import = ["import", "-ojson", "-k", keyspace, option];
        let output = shell.run_with_input(&import, rows.as_bytes()).await;
        assert_eq!(exit(&output), 2);
        let shown: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        shown["records"]["rejected"].clone()
    };

    for option in ["--dry-run", "--rejects=/dev/null"] {
        assert_eq!(rejected("small", option).await, 4, "{option}");
    }
    assert_eq!(rejected("missing", "--dry-run").await, 5);

    node.stop().await;
    assert_eq!(rejected("small", "--dry-run").await, 1);
}
