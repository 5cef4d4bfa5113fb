//! Redis, or the port for its clients, over plain connections, each with one request at a time.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_loadgen::{Failure, Seen, Target};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;

use crate::counter::Counter;
use crate::failed;

#[derive(Clone)]
pub(crate) struct Redis {
    /// The connections go to each in turn.
    addresses: Arc<Mutex<Vec<String>>>,
    /// Whether a write must ask to wait for a replica.
    waits: bool,
    idle: Arc<Mutex<Vec<BufStream<TcpStream>>>>,
}

impl Redis {
    pub(crate) fn new(addresses: &[&str], waits: bool) -> Self {
        let addresses = addresses.iter().map(ToString::to_string).collect();
        Self {
            addresses: Arc::new(Mutex::new(addresses)),
            waits,
            idle: Arc::default(),
        }
    }

    fn next_address(&self) -> String {
        let mut addresses = self.addresses.lock();
        addresses.rotate_left(1);
        addresses[0].clone()
    }

    /// Returns the number in the answer, once two servers have the write.
    async fn change(&self, command: &[&[u8]]) -> Result<i64, Failure> {
        if !self.waits {
            return Ok(self.ask([command]).await.map_err(failed)?[0]);
        }
        match self
            .ask([command, &[b"WAIT", b"1", b"0"]])
            .await
            .map_err(failed)?
        {
            [number, replicas] if replicas >= 1 => Ok(number),
            _ => Err(failed("no replica has it")),
        }
    }

    /// Sends commands together, and returns the number in each answer: the length of a string, or -1
    /// for none.
    async fn ask<const N: usize>(&self, commands: [&[&[u8]]; N]) -> io::Result<[i64; N]> {
        let idle = self.idle.lock().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => {
                let stream = TcpStream::connect(self.next_address()).await?;
                stream.set_nodelay(true)?;
                BufStream::new(stream)
            }
        };
        for command in commands {
            let head = format!("*{}\r\n", command.len());
            connection.write_all(head.as_bytes()).await?;
            for word in command {
                let length = format!("${}\r\n", word.len());
                connection.write_all(length.as_bytes()).await?;
                connection.write_all(word).await?;
                connection.write_all(b"\r\n").await?;
            }
        }
        connection.flush().await?;
        let mut answers = [0; N];
        for answer in &mut answers {
            *answer = read_answer(&mut connection).await?;
        }
        self.idle.lock().push(connection);
        Ok(answers)
    }
}

async fn read_answer(connection: &mut BufStream<TcpStream>) -> io::Result<i64> {
    let mut line = String::new();
    connection.read_line(&mut line).await?;
    let number = || line[1..].trim_end().parse().map_err(io::Error::other);
    match line.as_bytes().first() {
        Some(b'+') => Ok(0),
        Some(b':') => number(),
        Some(b'$') => {
            let length: i64 = number()?;
            if let Ok(length) = usize::try_from(length) {
                connection.read_exact(&mut vec![0; length + 2]).await?;
            }
            Ok(length)
        }
        _ => Err(io::Error::other(line)),
    }
}

impl Target for Redis {
    type Context = ();

    async fn read(&self, key: Bytes) -> Result<Seen<()>, Failure> {
        let [length] = self.ask([&[b"GET", &key]]).await.map_err(failed)?;
        Ok(Seen {
            values: usize::from(length >= 0),
            context: (),
        })
    }

    async fn write(&self, key: Bytes, value: Bytes, (): ()) -> Result<(), Failure> {
        self.change(&[b"SET", &key, &value]).await.map(drop)
    }

    async fn delete(&self, key: Bytes, (): ()) -> Result<(), Failure> {
        self.change(&[b"DEL", &key]).await.map(drop)
    }
}

impl Counter for Redis {
    async fn add(&self, key: Bytes, by: i64) -> Result<i64, Failure> {
        self.change(&[b"INCRBY", &key, by.to_string().as_bytes()])
            .await
    }
}
