//! A Redis client with one command in flight on each of its connections.

use dynamokv_rpc::Connector;
use dynamokv_testkit::Pipes;
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::runtime::Runtime;
use tokio::task::coop::unconstrained;

use super::{Access, BATCH, HOSTS, KEYS, Load, VALUE, key_name, paused_runtime};
use crate::Result;

pub(super) const PORT: u16 = 6379;
/// The setting that makes [`Database::Siblings`] one with siblings.
pub(super) const DATABASE_WITH_SIBLINGS: &str = "1=default";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Database {
    /// A write is a `SET`.
    Linearizable = 0,
    /// A write is an `INCR`.
    Siblings = 1,
}

pub(super) struct Connections {
    runtime: Runtime,
    database: Database,
    connections: Vec<Connection>,
    sent: usize,
    /// Number of writes so far, of all keys.
    written: usize,
}

struct Connection {
    stream: DuplexStream,
    /// The bytes that the node has yet to send.
    expected: Vec<u8>,
}

impl Connections {
    pub(super) fn open(pipes: &Pipes, database: Database) -> Result<Self> {
        let runtime = paused_runtime()?;
        let select = command(&[b"SELECT", (database as u8).to_string().as_bytes()]);

        let mut connections = Vec::new();
        for host in HOSTS.iter().cycle().take(BATCH) {
            let mut stream = runtime.block_on(pipes.connect(&format!("{host}:{PORT}")))?;
            runtime.block_on(stream.write_all(&select))?;
            let expected = b"+OK\r\n".to_vec();
            connections.push(Connection { stream, expected });
        }

        Ok(Self {
            runtime,
            database,
            connections,
            sent: 0,
            written: 0,
        })
    }

    /// Returns the next command for a key, and its reply.
    fn exchange(&self, access: Access, key: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let count = self.written / KEYS;
        match (access, self.database) {
            (Access::Write, Database::Linearizable) => {
                (command(&[b"SET", key, &VALUE]), b"+OK\r\n".to_vec())
            }
            (Access::Write, Database::Siblings) => {
                let reply = format!(":{}\r\n", count + 1);
                (command(&[b"INCR", key]), reply.into())
            }
            (Access::Read, Database::Linearizable) => (command(&[b"GET", key]), bulk(&VALUE)),
            (Access::Read, Database::Siblings) => {
                (command(&[b"GET", key]), bulk(count.to_string().as_bytes()))
            }
        }
    }
}

impl Load for Connections {
    fn send(&mut self, access: Access) -> Result {
        for id in self.sent..self.sent + BATCH {
            let pass = id / KEYS;
            let key = id % KEYS;
            let (command, reply) = self.exchange(access, key_name(key).as_bytes());
            self.written += usize::from(matches!(access, Access::Write));

            // Each pass takes a key to the next connection, which is one to another node.
            let connection = &mut self.connections[(key + pass) % BATCH];
            connection.expected.extend(reply);
            self.runtime
                .block_on(connection.stream.write_all(&command))?;
        }
        self.sent += BATCH;
        Ok(())
    }

    fn receive(&mut self) -> Result<bool> {
        for Connection { stream, expected } in &mut self.connections {
            let mut arrived = Vec::with_capacity(expected.len() + VALUE.len());
            unconstrained(stream.read_buf(&mut arrived))
                .now_or_never()
                .transpose()?;

            if !expected.starts_with(&arrived) {
                return Err(format!("a command has got {}", arrived.escape_ascii()).into());
            }
            expected.drain(..arrived.len());
        }
        Ok(self.connections.iter().all(|it| it.expected.is_empty()))
    }
}

fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut command = format!("*{}\r\n", words.len()).into_bytes();
    command.extend(words.iter().flat_map(|word| bulk(word)));
    command
}

fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}
