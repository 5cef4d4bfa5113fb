//! Nodes as separate processes.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::port::Port;
use crate::{Client, TIMEOUT, eventually};

/// The example program that the tests run. Cargo builds examples together with the tests.
pub fn program() -> PathBuf {
    let tests = std::env::current_exe().unwrap();
    let mut places = tests
        .ancestors()
        .map(|directory| directory.join("examples/node"));
    let program = places.find(|place| place.is_file());
    program.expect("the example is missing: `cargo build --example node` first")
}

/// Returns the command of a node.
pub fn command(args: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(args);
    command
}

/// Spawns a process whose output is piped, and which ends when it is dropped.
pub fn spawn(command: &mut Command) -> Child {
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command.kill_on_drop(true).spawn().unwrap()
}

/// What a node keeps over restarts.
pub struct Machine {
    /// The flags of each start. By default they make the node gossip fast.
    pub flags: Vec<String>,
    directory: PathBuf,
    log: Option<PathBuf>,
    /// Keeps the port from other tests while the node is down.
    port: Port,
}

impl Machine {
    /// Returns a machine with this data directory and a free port.
    pub fn new(directory: &Path) -> Self {
        Self {
            flags: vec!["--gossip-interval-ms=100".to_owned()],
            directory: directory.to_owned(),
            log: None,
            port: Port::reserve(),
        }
    }

    /// As [`new`](Self::new), with the log in a file beside the data directory.
    pub fn with_log(directory: &Path) -> Self {
        Self {
            log: Some(directory.with_extension("log")),
            ..Self::new(directory)
        }
    }

    /// The address that the node listens on.
    pub fn address(&self) -> &str {
        &self.port.address
    }

    /// Returns the command of one start, with further flags.
    pub fn command(&self, more: &[&str]) -> Command {
        let mut command = command(&["--listen", self.address(), "--data-dir"]);
        command.arg(&self.directory).args(&self.flags).args(more);
        if let Some(log) = &self.log {
            command.stderr(File::options().create(true).append(true).open(log).unwrap());
        }
        command
    }

    /// Starts the node.
    pub async fn start(self, more: &[&str]) -> Process {
        let mut node = Process::run(&mut self.command(more)).await;
        node.machine = Some(self);
        node
    }

    /// Starts the node, which joins those of `nodes` that run, or creates a cluster if none does.
    pub async fn join(self, nodes: &[Process], more: &[&str]) -> Process {
        let role = match nodes.iter().find(|node| node.is_running()) {
            Some(seed) => format!("--seed={}", seed.address),
            None => "--bootstrap".to_owned(),
        };
        self.start(&[more, &[&role]].concat()).await
    }
}

/// A node in a process of its own. Dropping it kills the process.
pub struct Process {
    /// The process, for waits and its id.
    pub child: Child,
    /// The address that the node has printed: the one that it advertises.
    pub address: String,
    /// `None` if the caller has made the command.
    machine: Option<Machine>,
}

impl Process {
    /// Starts a node on this data directory.
    pub async fn start(directory: &Path, more: &[&str]) -> Self {
        Machine::new(directory).start(more).await
    }

    /// Runs the command of a node or gateway, and waits for the line with its address.
    pub async fn run(command: &mut Command) -> Self {
        let mut child = spawn(command);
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
            machine: None,
        }
    }

    /// Returns a client with a new connection to the node.
    pub fn client(&self) -> Client {
        let listens_on = self.machine.as_ref().map(Machine::address);
        Client::new(listens_on.unwrap_or(&self.address))
    }

    /// Returns whether the process has not been seen to end.
    pub fn is_running(&self) -> bool {
        self.child.id().is_some()
    }

    /// Returns the log of a node that was started [with one](Machine::with_log).
    pub fn log(&self) -> String {
        let machine = self.machine.as_ref().unwrap();
        std::fs::read_to_string(machine.log.as_ref().unwrap()).unwrap()
    }

    /// Ends the process with `kill -9`.
    pub async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }

    /// Starts the stopped node again, with only the flags of its machine.
    pub async fn restart(&mut self) {
        self.restart_with(&[]).await;
    }

    /// Starts the stopped node again, with other settings.
    pub async fn restart_with(&mut self, more: &[&str]) {
        *self = self.machine.take().unwrap().start(more).await;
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
            // This directory exists on Linux only.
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
        self.ended().await
    }

    /// Waits for the end of the process.
    pub async fn ended(&mut self) -> ExitStatus {
        tokio::time::timeout(TIMEOUT, self.child.wait())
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
    let ended = spawn(command.stderr(Stdio::piped())).wait_with_output();
    let ended = tokio::time::timeout(TIMEOUT, ended).await;
    let output = ended.expect("it ends").unwrap();
    assert!(!output.status.success(), "{command:?} is refused");
    String::from_utf8(output.stderr).unwrap()
}

/// Starts three members with their data in the directories `n1` to `n3`.
pub async fn three(directory: &Path, more: &[&str]) -> Vec<Process> {
    three_on(Machine::new, directory, more).await
}

/// As [`three`], on other machines.
pub async fn three_on(
    machine: fn(&Path) -> Machine,
    directory: &Path,
    more: &[&str],
) -> Vec<Process> {
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        nodes.push(machine(&directory.join(name)).join(&nodes, more).await);
    }
    await_members(&nodes).await;
    nodes
}

/// Waits until the running nodes are the members, consider each other live, and no change is open.
pub async fn await_members(nodes: &[Process]) {
    let running = nodes.iter().filter(|node| node.is_running());
    let clients: Vec<Client> = running.map(Process::client).collect();
    let mut ids = BTreeSet::new();
    for client in &clients {
        ids.insert(client.status().await.node);
    }

    for client in &clients {
        eventually("all are members and live", async || {
            let ring = client.ring(None).await;
            let members = BTreeSet::from_iter(ring.shares.into_iter().map(|share| share.node));
            let live = client.status().await.nodes_live as usize;
            members == ids && ring.open.is_none() && live == clients.len()
        })
        .await;
    }
}
