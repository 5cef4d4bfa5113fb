//! The program under test.
#![allow(dead_code, unreachable_pub)] // Shared by tests, each of which is a crate of its own.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::process::{Output, Stdio};

use dynamokv_testkit::{TestNode, config};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// `dynamokv`, with the nodes to connect to.
pub struct Dynamokv {
    nodes: String,
}

impl Dynamokv {
    pub fn through<'a>(nodes: impl IntoIterator<Item = &'a str>) -> Self {
        let nodes: Vec<&str> = nodes.into_iter().collect();
        Self {
            nodes: nodes.join(","),
        }
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_dynamokv"));
        command
            .args(args)
            .env("DYNAMOKV_NODES", &self.nodes)
            .env("DYNAMOKV_WAIT_MS", "30000")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    pub async fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().await.unwrap()
    }

    /// Runs it with this standard input.
    pub async fn run_with_input(&self, args: &[&str], input: &[u8]) -> Output {
        let mut child = self.command(args).stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(input).await.unwrap();
        drop(stdin);
        child.wait_with_output().await.unwrap()
    }

    /// Returns its output; it must succeed.
    pub async fn text(&self, args: &[&str]) -> String {
        let output = self.run(args).await;
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Creates keyspaces with the default settings.
    pub async fn create(&self, keyspaces: &[&str]) {
        for keyspace in keyspaces {
            self.text(&["keyspace", "create", keyspace]).await;
        }
    }

    pub async fn json(&self, args: &[&str]) -> serde_json::Value {
        let args = [&["--output", "json"], args].concat();
        serde_json::from_str(&self.text(&args).await).unwrap()
    }
}

/// Returns the command of the program under these arguments of `ulimit`.
pub fn limited(ulimit: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("ulimit {ulimit} && exec \"$@\""), "sh"])
        .arg(env!("CARGO_BIN_EXE_dynamokv"));
    command
}

/// Starts a cluster of one node, `n1`.
pub async fn single() -> TestNode {
    let mut config = config("n1");
    config.single = true;
    TestNode::start(config).await
}

/// Returns the lines of an error output, without those on the members that an admin command waits
/// for. Any admin command prints these if it takes longer than 300 ms.
pub fn without_waits(said: &str) -> Vec<&str> {
    said.lines()
        .filter(|line| !line.starts_with("waiting for "))
        .collect()
}

pub fn exit(output: &Output) -> i32 {
    output.status.code().expect("it ended by itself")
}
