//! Redis over plain connections, each with one request at a time.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_loadgen::{Failure, Seen, Target};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;

use crate::failed;

#[derive(Clone)]
pub(crate) struct Redis {
    primary: String,
    idle: Arc<Mutex<Vec<BufStream<TcpStream>>>>,
}

impl Redis {
    pub(crate) fn new(primary: &str) -> Self {
        Self {
            primary: primary.to_owned(),
            idle: Arc::default(),
        }
    }

    /// Returns the number in the answer, once two servers have the write.
    async fn change(&self, command: &[&[u8]]) -> Result<i64, Failure> {
        match self
            .ask([command, &[b"WAIT", b"1", b"0"]])
            .await
            .map_err(failed)?
        {
            [number, replicas] if replicas >= 1 => Ok(number),
            _ => Err(failed("no replica has it")),
        }
    }

    /// Sends commands together, and returns the number in each answer: the length of a string, or
    /// -1 for none.
    async fn ask<const N: usize>(&self, commands: [&[&[u8]]; N]) -> io::Result<[i64; N]> {
        let idle = self.idle.lock().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => {
                let stream = TcpStream::connect(self.primary.as_str()).await?;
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
