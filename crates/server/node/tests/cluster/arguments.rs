//! Deadlines of additions and increments, and the arguments that the manual says have no effect.

use dynamokv_testkit::http::{self, Answer};
use dynamokv_testkit::{TestNode, cluster_with, memory, set_keyspace};

use super::gateway::gateway;

const MANUAL: &str = include_str!("../../../../../docs/reference/api.md");
const LATE: (&str, &str) = ("dynamokv-deadline-ms", "1000");
const NO_CLOCK: (&str, &str) = ("dynamokv-deadline-ms", "0");
const ADD: &str = r#"{"op": "add", "type": "counter", "key": "c", "amount": "1"}"#;
const GET: &str = r#"{"op": "get", "type": "counter", "key": "c"}"#;

async fn start() -> Vec<TestNode> {
    let nodes = cluster_with(3, |_, config| {
        config.http_listen = Some("127.0.0.1:0".to_owned());
        memory()
    })
    .await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    for node in &nodes {
        node.client().await_setting("format-10", Some("on")).await;
    }
    nodes
}

fn address_of(node: &TestNode) -> &str {
    node.running().http_address().unwrap()
}

/// Sends a method and a path below the keyspaces.
async fn send(address: &str, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let headers = [headers, &[("content-type", "application/json")]].concat();
    let path = format!("/v1/keyspaces/{path}");
    http::send(address, method, &path, &headers, body).await
}

#[tokio::test(start_paused = true)]
async fn a_late_attempt_counts_nothing_and_a_receipt_answers_first() {
    let nodes = start().await;
    let gateway = gateway(&nodes).await;

    let addresses = nodes.iter().map(address_of);
    for (count, address) in (1..).zip(addresses.chain([gateway.http_address()])) {
        let increment = "POST exact/keys/n?increment=1";
        let id = format!("write-{count}");
        let key = ("idempotency-key", id.as_str());

        for refused in [
            send(address, "POST default/crdts", &[LATE], ADD).await,
            send(address, increment, &[LATE, key], "").await,
        ] {
            assert!(refused.body.contains("too_late"), "{}", refused.body);
            assert!(refused.body.contains("clock_ms"), "{}", refused.body);
        }

        let added = send(address, "POST default/crdts", &[NO_CLOCK], ADD).await;
        assert!(
            added.body.contains(&format!("\"{count}\"")),
            "{}",
            added.body
        );
        for deadline in [NO_CLOCK, LATE] {
            let answer = send(address, increment, &[deadline, key], "").await;
            assert_eq!(answer.body.trim(), count.to_string());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_argument_in_the_table_of_the_manual_is_accepted_and_has_no_effect() {
    let nodes = start().await;
    let address = address_of(&nodes[0]);
    let key = ("idempotency-key", "again");
    let accepts = async |line, headers: &[(&str, &str)], body| {
        let answer = send(address, line, headers, body).await;
        assert!(answer.status < 300, "{line}: {}", answer.body);
    };

    let section = MANUAL.split("## Arguments without effect").nth(1).unwrap();
    let rows = section.lines().skip_while(|line| !line.starts_with("|---"));
    let rows = Vec::from_iter(rows.skip(1).take_while(|line| line.starts_with('|')));
    assert_eq!(rows.len(), 5);

    // With an effect, each of these values would be refused.
    for row in rows {
        match Vec::from_iter(row.split('|').map(str::trim))[1..3] {
            ["`r`", "A write to `/crdts`"] => accepts("POST default/crdts?r=9", &[], ADD).await,
            ["`w`", "A read from `/crdts`"] => accepts("POST default/crdts?w=9", &[], GET).await,
            ["A deadline", "A read"] => {
                accepts("POST default/crdts", &[LATE], GET).await;
                accepts("GET default/keys", &[LATE], "").await;
            }
            ["A deadline of 0", _] => {
                accepts("POST default/crdts", &[NO_CLOCK], ADD).await;
                accepts("POST exact/keys/n?increment=1", &[NO_CLOCK], "").await;
                accepts("PUT default/keys/k", &[NO_CLOCK], "v").await;
                accepts("DELETE default/keys/k?replace=true", &[NO_CLOCK], "").await;
                accepts("PUT exact/keys/k", &[NO_CLOCK], "v").await;
                accepts("DELETE exact/keys/k", &[NO_CLOCK], "").await;
            }
            ["An idempotency key", "A read"] => accepts("POST default/crdts", &[key], GET).await,
            _ => panic!("no test for {row}"),
        }
    }
}
