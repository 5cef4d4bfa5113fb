//! A Redis client that sends only what it is told to.

use bytes::{Buf, Bytes, BytesMut};
use dynamokv_redis_core::Reply;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::network::{Stream, dial};

/// One connection.
pub struct Redis<S = Stream> {
    /// For bytes that are no command.
    pub stream: S,
    input: BytesMut,
}

impl Redis {
    /// Connects without TLS.
    pub async fn connect(address: Option<&str>) -> Self {
        Self::over(dial(address.unwrap()).await.unwrap())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Redis<S> {
    /// Uses a stream that is connected.
    pub fn over(stream: S) -> Self {
        let input = BytesMut::new();
        Self { stream, input }
    }

    /// Sends inline commands, separated by `;`, as one pipeline. Returns the replies, with spaces
    /// for their line ends.
    pub async fn say(&mut self, commands: &str) -> Vec<String> {
        let lines = commands.replace(';', "\n") + "\n";
        self.stream.write_all(lines.as_bytes()).await.unwrap();
        let mut replies = Vec::new();
        for _ in commands.split(';') {
            replies.push(self.reply().await.unwrap_or_else(|| "closed".to_owned()));
        }
        replies
    }

    /// Returns the next reply; `None` if the connection has ended.
    pub async fn reply(&mut self) -> Option<String> {
        loop {
            let mut rest = Bytes::copy_from_slice(&self.input);
            if Reply::decode(&mut rest).is_some() {
                let length = self.input.len() - rest.len();
                let text = String::from_utf8_lossy(&self.input[..length - 2]).replace("\r\n", " ");
                self.input.advance(length);
                return Some(text);
            }
            self.input.reserve(self.input.len().max(1 << 12));
            let read = self.stream.read_buf(&mut self.input).await;
            read.ok().filter(|bytes| *bytes > 0)?;
        }
    }

    /// Sends commands, and checks their replies, which are separated in the same way. `…` stands
    /// for any text.
    pub async fn check(&mut self, commands: &str, expected: &str) {
        let replies = self.say(commands).await;
        let patterns = expected.split("; ");
        let is_match = |(reply, pattern): (&String, &str)| match pattern.split_once('…') {
            Some((start, part)) => reply.starts_with(start) && reply.contains(part),
            None => reply == pattern,
        };
        assert!(
            replies.len() == patterns.clone().count() && replies.iter().zip(patterns).all(is_match),
            "{commands}\n     got: {}\nexpected: {expected}",
            replies.join("; ")
        );
    }
}
