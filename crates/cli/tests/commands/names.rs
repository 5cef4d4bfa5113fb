//! Messages call nodes by their names.

use crate::program::Dynamokv;
use crate::support::eventually;
use crate::users::node;

#[tokio::test(flavor = "multi_thread")]
async fn answers_errors_problems_and_the_log_have_names() {
    let nobody = Dynamokv::through(["127.0.0.1:1"]);
    let found = ["serve", "--bootstrap", "--name", "n1", "--log", "info"];
    let mut first = node(&nobody, &found).await;
    let seed = first.address.clone();
    let id = "00000000000000a2";
    let join = ["serve", "--seed", &seed, "--name", "n2", "--id", id];
    let mut second = node(&nobody, &join).await;
    let shell = Dynamokv::through([seed.as_str()]);
    eventually("both are members", async || {
        let ring = shell.json(&["ring"]).await;
        ring["members"].as_array().unwrap().len() == 2 && ring["open"].is_null()
    })
    .await;
    let written = shell.text(&["put", "k", "v"]).await;
    assert!(written.contains("coordinated by n"), "{written}");

    second.kill().await;
    eventually("n2 is down", async || {
        shell.text(&["status"]).await.contains("n2 is down")
    })
    .await;
    let status = shell.json(&["status"]).await;
    let problems = status["nodes"][0]["problems"].as_array().unwrap();
    assert!(problems.iter().any(|problem| problem["subject"] == id));
    for args in [
        &["status"][..],
        &["workers"],
        &["get", "k", "--wait-ms", "3000"],
        &["put", "k", "v", "--blind", "--wait-ms", "3000"],
    ] {
        let output = format!("{:?}", shell.run(args).await);
        assert!(!output.contains(id), "{args:?}: {output}");
    }
    let preview = shell
        .text(&["set-place", "--weight", "50", "--dry-run"])
        .await;
    assert!(preview.contains("warning: n2 is down"), "{preview}");

    first.kill().await;
    let log = String::from_utf8(first.child.wait_with_output().await.unwrap().stderr).unwrap();
    assert!(log.contains("down node=n2"), "{log}");
}
