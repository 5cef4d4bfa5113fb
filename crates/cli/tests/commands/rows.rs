//! Export and import, by files and pipes.

use std::fs;

use crate::program::{Dynamokv, exit, single};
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
    let folder = tempfile::tempdir().unwrap();
    let shell = Dynamokv::through([node.address()]);
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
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
