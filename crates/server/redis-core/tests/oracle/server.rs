//! A real Redis, on a socket in a temporary directory.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dynamokv_redis_core::{Protocol, Reply};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(30);

/// Ends the server also when a test fails.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) struct Server {
    stream: UnixStream,
    _process: Process,
    _directory: TempDir,
}

impl Server {
    pub(crate) fn start() -> Self {
        let directory = TempDir::new().unwrap();
        let socket = directory.path().join("socket");
        let process = Command::new("redis-server")
            .args([
                "--port",
                "0",
                "--save",
                "",
                "--databases",
                "1",
                "--unixsocket",
            ])
            .arg(&socket)
            .current_dir(&directory)
            .stdout(Stdio::null())
            .spawn()
            .map(Process)
            .expect("redis-server does not start; run `scripts/setup.sh redis-server`");
        let start = Instant::now();
        let stream = loop {
            match UnixStream::connect(&socket) {
                Ok(stream) => break stream,
                Err(error) => assert!(start.elapsed() < DEADLINE, "no connection: {error}"),
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        Self {
            stream,
            _process: process,
            _directory: directory,
        }
    }

    /// Returns the reply to a command, and its bytes.
    pub(crate) fn send(&mut self, words: &[Bytes]) -> (Reply, Bytes) {
        let request = Reply::Array(words.iter().cloned().map(Reply::Bulk).collect());
        self.stream
            .write_all(&encode(&request, Protocol::Resp2))
            .unwrap();
        let mut received = Vec::new();
        let mut buffer = [0; 4096];
        loop {
            let len = self.stream.read(&mut buffer).unwrap();
            assert!(len > 0, "Redis has closed the connection after {words:?}");
            received.extend_from_slice(&buffer[..len]);
            let bytes = Bytes::from(received.clone());
            if let Some(reply) = Reply::decode(&mut bytes.clone()) {
                return (reply, bytes);
            }
        }
    }

    pub(crate) fn ask(&mut self, line: &str) -> Reply {
        self.send(&words(line)).0
    }
}

pub(crate) fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

pub(crate) fn encode(reply: &Reply, protocol: Protocol) -> Bytes {
    let mut out = Vec::new();
    reply.encode(protocol, &mut out);
    out.into()
}
