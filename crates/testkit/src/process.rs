//! Nodes as separate processes.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::port::{self, Port};
use crate::{Client, PATIENCE, eventually};

/// The example program that the tests run. Cargo builds examples together with the tests.
pub fn program() -> PathBuf {
    let tests = std::env::current_exe().unwrap();
    let program = tests
        .parent()
        .unwrap()
        .parent()
        .unwrap()
        .join("examples/node");
    assert!(
        program.exists(),
        "{} is missing: `cargo build --example node` first",
        program.display()
    );
    program
}

/// Returns the command of a node whose output is piped, and which ends when it is dropped.
pub fn command(args: &[&str]) -> Command {
    let mut command = Command::new(program());
    command
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// A node in a process of its own. Dropping it kills the process.
pub struct Process {
    /// The process, for waits and its id.
    pub child: Child,
    /// The address that the node has printed.
    pub address: String,
    folder: PathBuf,
    /// Keeps the port from other tests while the node is down.
    port: Option<Port>,
}

impl Process {
    /// Starts a node and waits for the line with its address.
    pub async fn start(folder: &Path, listen: &str, more: &[&str]) -> Self {
        let port = (listen == port::ANY).then(Port::reserve);
        let listen = port.as_ref().map_or(listen, |port| &port.address);
        let started = Self::await_address(Self::spawn(folder, listen, more), folder).await;
        Self { port, ..started }
    }

    /// Starts a node without waiting.
    pub fn spawn(folder: &Path, listen: &str, more: &[&str]) -> Child {
        let mut args = vec![
            "--data-dir",
            folder.to_str().unwrap(),
            "--listen",
            listen,
            "--gossip-interval-ms",
            "100",
        ];
        args.extend(more);
        command(&args).stderr(Stdio::inherit()).spawn().unwrap()
    }

    /// Waits for the line with the address of a node that was spawned on `folder`.
    pub async fn await_address(mut child: Child, folder: &Path) -> Self {
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .await
            .unwrap();
        let address = line
            .split_whitespace()
            .skip_while(|word| *word != "on")
            .nth(1);
        let address = address
            .unwrap_or_else(|| panic!("the node says where it listens, not {line:?}"))
            .trim_end_matches(',')
            .to_owned();
        Self {
            child,
            address,
            folder: folder.to_owned(),
            port: None,
        }
    }

    /// Returns a client with a new connection to the node.
    pub fn client(&self) -> Client {
        Client::new(&self.address)
    }

    /// Ends the process with `kill -9`.
    pub async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }

    /// Starts the stopped node again, with its folder and address and no other settings.
    pub async fn restart(&mut self) {
        self.restart_with(&[]).await;
    }

    /// Starts the stopped node again, with other settings.
    pub async fn restart_with(&mut self, more: &[&str]) {
        let started = Self::start(&self.folder, &self.address, more).await;
        let port = self.port.take();
        *self = Self { port, ..started };
    }

    /// Asks the node to stop cleanly.
    pub async fn ask_to_stop(&self) {
        self.signal("TERM").await;
    }

    /// Suspends the process until [`go_on`](Self::go_on). When this returns, none of its threads
    /// runs any more.
    pub async fn pause(&self) {
        self.signal("STOP").await;
        let tasks = format!("/proc/{}/task", self.child.id().unwrap());
        let is_stopped = |task: std::io::Result<std::fs::DirEntry>| {
            let stat = std::fs::read_to_string(task.unwrap().path().join("stat"));
            // The state follows the name, which is in brackets.
            stat.is_ok_and(|stat| stat.contains(") T "))
        };
        eventually("all threads stand still", async || {
            // This folder exists on Linux only.
            std::fs::read_dir(&tasks).is_ok_and(|mut tasks| tasks.all(is_stopped))
                || !cfg!(target_os = "linux")
        })
        .await;
    }

    /// Lets a suspended process continue.
    pub async fn go_on(&self) {
        self.signal("CONT").await;
    }

    /// Sends a signal, such as `HUP`.
    pub async fn signal(&self, name: &str) {
        let pid = self.child.id().unwrap().to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status().await;
        assert!(sent.unwrap().success());
    }

    /// Asks the node to stop cleanly, and waits for its end.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.ask_to_stop().await;
        tokio::time::timeout(PATIENCE, self.child.wait())
            .await
            .expect("it stops")
            .unwrap()
    }
}

/// Runs a node that fails to start. Returns its error message.
pub async fn refusal(args: &[&str]) -> String {
    refused(command(args)).await
}

/// Runs a command that fails, as [`refusal`] does.
pub async fn refused(mut command: Command) -> String {
    let mut child = command.spawn().unwrap();
    let mut said = String::new();
    let status = tokio::time::timeout(PATIENCE, child.wait())
        .await
        .expect("it ends")
        .unwrap();
    child
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .await
        .unwrap();
    assert!(!status.success(), "{command:?} is refused");
    said
}

/// Starts three members with their data in the folders `n1` to `n3`.
pub async fn three(folder: &Path, more: &[&str]) -> Vec<Process> {
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let seed = nodes.first().map(|first: &Process| first.address.clone());
        let found = match &seed {
            None => vec!["--bootstrap"],
            Some(seed) => vec!["--seed", seed],
        };
        let args = [found, more.to_vec()].concat();
        nodes.push(Process::start(&folder.join(name), port::ANY, &args).await);
    }
    await_members(&nodes).await;
    nodes
}

/// Waits until all of them are members and no change is open.
pub async fn await_members(nodes: &[Process]) {
    for node in nodes {
        eventually("all are members", async || {
            let ring = node.client().ring(None).await;
            ring.shares.len() == nodes.len() && ring.open.is_none()
        })
        .await;
    }
}
