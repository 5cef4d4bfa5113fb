//! A connection to the Redis server that an import reads. It sends pipelines, and reads their
//! replies in bounded time and memory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use dynamokv_redis_core::{Protocol, Reply, integer};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{Info, Url, Words, words};
use crate::content::Content;
use crate::error::{Error, Result};

/// The variable in which redis-cli finds a password.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";
const SCAN_COUNT: &str = "512";
const BUFFER_BYTES: usize = 64 << 10;
/// Limit of the replies to a pipeline that reads no values.
pub(super) const REPLY_BYTES_MAX: usize = 64 << 20;
/// What each part of a reply counts beside its bytes, so that empty ones are limited too.
const PART_BYTES: usize = 4;
/// The deepest replies are those of `SCAN` and `EXEC`: an array in an array.
const NESTING_MAX: usize = 2;

/// Stands for a reply that was discarded.
pub(super) const TOO_LONG: Reply = Reply::Error(Bytes::from_static(b"the reply is too long"));

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) struct Connection {
    url: Url,
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// Longest time in which no byte moves.
    timeout: Duration,
}

impl Connection {
    /// Connects, and logs in.
    pub(crate) async fn open(url: &Url, timeout: Duration) -> Result<(Self, Info)> {
        let stream = within(timeout, connect(url)).await;
        let mut connection = Self {
            url: url.clone(),
            stream: stream.map_err(|error| broken(url, &error))?,
            input: BytesMut::new(),
            timeout,
        };
        connection.log_in().await?;

        let Reply::Bulk(text) = connection.ask(&["INFO"]).await? else {
            return Err(broken(url, &malformed()));
        };
        let info = Info::parse(&String::from_utf8_lossy(&text));
        if info.is_cluster && info.is_replica {
            // A replica in a Redis Cluster otherwise redirects reads to its primary.
            connection.ask(&["READONLY"]).await?;
        }

        // A user without transactions gets one error here, instead of one for each key.
        connection.ask(&["MULTI"]).await?;
        connection.ask(&["EXEC"]).await?;
        Ok((connection, info))
    }

    async fn log_in(&mut self) -> Result<()> {
        let variable = std::env::var_os(PASSWORD_VARIABLE).filter(|text| !text.is_empty());
        let variable = variable.map(|text| text.into_encoded_bytes().into());
        let password = self.url.password.clone().or(variable);
        if password.is_none() && self.url.user.is_none() {
            return Ok(());
        }

        let mut command = words(&["AUTH"]);
        command.extend(self.url.user.clone());
        command.push(password.unwrap_or_default());
        if self.exchange(vec![command], REPLY_BYTES_MAX).await? == [Reply::OK] {
            return Ok(());
        }

        // The reply is not shown, since a server may quote the command in it.
        let message = format!("{} does not accept this user and password", self.url);
        Err(Error::Refused(message).with_hint(password_hint()))
    }

    pub(crate) async fn select(&mut self, database: u32) -> Result<()> {
        self.ask(&["SELECT", &database.to_string()]).await?;
        Ok(())
    }

    /// Returns the next cursor, and some keys. The first and the last cursor are 0.
    pub(crate) async fn scan(&mut self, cursor: u64) -> Result<(u64, Vec<Bytes>)> {
        let cursor = cursor.to_string();
        let reply = self.ask(&["SCAN", &cursor, "COUNT", SCAN_COUNT]).await?;
        scanned(reply).map_err(|_| broken(&self.url, &malformed()))
    }

    /// Sends a command without which the import cannot go on.
    pub(super) async fn ask(&mut self, command: &[&str]) -> Result<Reply> {
        let reply = self.send(words(command), REPLY_BYTES_MAX).await?;
        let Reply::Error(text) = reply else {
            return Ok(reply);
        };

        let text = Content::of(&text).on_one_line();
        let message = format!("{}: {}: {text}", self.url, command.join(" "));
        Err(match text.split(' ').next() {
            Some("NOAUTH") => Error::Refused(message).with_hint(password_hint()),
            Some("NOPERM") => Error::Refused(message)
                .with_hint("give the user `+@read +@transaction +@connection +info`"),
            Some("LOADING" | "BUSY" | "MASTERDOWN") => {
                Error::NotDone(message).with_hint("retry the command when Redis is ready")
            }
            _ => Error::Refused(message)
                .with_hint("name a database of a Redis server, not of a sentinel or a proxy"),
        })
    }

    /// Sends a pipeline of one command.
    pub(super) async fn send(&mut self, command: Words, bytes_max: usize) -> Result<Reply> {
        Ok(self.exchange(vec![command], bytes_max).await?.remove(0))
    }

    /// Sends a pipeline, and returns a reply for each command. Those beyond `bytes_max` in all are
    /// [`TOO_LONG`].
    pub(super) async fn exchange(
        &mut self,
        commands: Vec<Words>,
        bytes_max: usize,
    ) -> Result<Vec<Reply>> {
        let count = commands.len();
        let sent = self.write(commands).await;
        sent.map_err(|error| broken(&self.url, &error))?;

        let mut bytes_left = bytes_max;
        let mut replies = Vec::with_capacity(count);
        for _ in 0..count {
            let reply = self.read_reply(&mut bytes_left, NESTING_MAX).await;
            let reply = reply.map_err(|error| broken(&self.url, &error))?;
            replies.push(if bytes_left > 0 { reply } else { TOO_LONG });
        }
        Ok(replies)
    }

    async fn write(&mut self, commands: Vec<Words>) -> io::Result<()> {
        let mut output = Vec::new();
        for words in commands {
            let request = Reply::Array(words.into_iter().map(Reply::Bulk).collect());
            request.encode(Protocol::Resp2, &mut output);
        }

        for chunk in output.chunks(BUFFER_BYTES) {
            within(self.timeout, self.stream.write_all(chunk)).await?;
        }
        within(self.timeout, self.stream.flush()).await
    }

    /// Reads a reply, and subtracts its size from `bytes_left`. Once that is 0, the rest is
    /// discarded. `Reply::decode` would need all of it in memory first.
    async fn read_reply(&mut self, bytes_left: &mut usize, nesting: usize) -> io::Result<Reply> {
        let mut line = self.read_line().await?;
        let kind = line.try_get_u8().map_err(|_| malformed())?;
        *bytes_left = bytes_left.saturating_sub(PART_BYTES);

        match (kind, integer(&line)) {
            (b'+', _) => Ok(Reply::Status(line)),
            (b'-', _) => Ok(Reply::Error(line)),
            (b':', Ok(number)) => Ok(Reply::Integer(number)),
            (b'$' | b'*', Ok(-1)) => Ok(Reply::Null),
            (b'$', Ok(length @ 0..)) => self.read_string(length as usize, bytes_left).await,
            (b'*', Ok(length @ 0..)) if nesting > 0 => {
                let mut parts = Vec::new();
                for _ in 0..length {
                    let part = Box::pin(self.read_reply(bytes_left, nesting - 1)).await?;
                    if *bytes_left > 0 {
                        parts.push(part);
                    }
                }
                Ok(Reply::Array(parts))
            }
            _ => Err(malformed()),
        }
    }

    async fn read_string(
        &mut self,
        mut length: usize,
        bytes_left: &mut usize,
    ) -> io::Result<Reply> {
        *bytes_left = bytes_left.saturating_sub(length);
        while self.input.len() < length {
            // A string beyond the limit is read and dropped, so that later replies stay in step.
            if *bytes_left == 0 {
                length -= self.input.len();
                self.input.clear();
            }
            self.fill().await?;
        }

        // A slice would keep the whole buffer for as long as its record waits.
        let string = Bytes::copy_from_slice(&self.input.split_to(length));
        if !self.read_line().await?.is_empty() {
            return Err(malformed());
        }
        Ok(Reply::Bulk(string))
    }

    async fn read_line(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(end) = self.input.windows(2).position(|pair| pair == b"\r\n") {
                return Ok(self.input.split_to(end + 2).freeze().slice(..end));
            } else if self.input.len() > BUFFER_BYTES {
                return Err(malformed());
            }
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> io::Result<()> {
        self.input.reserve(BUFFER_BYTES);
        match within(self.timeout, self.stream.read_buf(&mut self.input)).await? {
            0 => Err(io::Error::other("the server has closed the connection")),
            _ => Ok(()),
        }
    }
}

/// Returns the strings of an array, or a single one. Any other reply is the error.
pub(super) fn strings(reply: Reply) -> Result<Vec<Bytes>, Reply> {
    let string = |reply| match reply {
        Reply::Bulk(string) => Ok(string),
        other => Err(other),
    };
    match reply {
        Reply::Array(parts) => parts.into_iter().map(string).collect(),
        Reply::Null => Ok(Vec::new()),
        single => Ok(vec![string(single)?]),
    }
}

/// Returns the parts of an array of two. Any other reply is the error.
fn pair(reply: Reply) -> Result<[Reply; 2], Reply> {
    match reply {
        Reply::Array(parts) => parts.try_into().map_err(Reply::Array),
        other => Err(other),
    }
}

/// Returns the cursor and the strings of a scan. Any other reply is the error.
pub(super) fn scanned(reply: Reply) -> Result<(u64, Vec<Bytes>), Reply> {
    let [cursor, page] = pair(reply)?;
    let number = match &cursor {
        Reply::Bulk(digits) => String::from_utf8_lossy(digits).parse().ok(),
        _ => None,
    };
    Ok((number.ok_or(cursor)?, strings(page)?))
}

async fn connect(url: &Url) -> io::Result<Box<dyn Stream>> {
    let stream = TcpStream::connect((url.host.as_str(), url.port)).await?;
    stream.set_nodelay(true)?;
    if !url.has_tls {
        return Ok(Box::new(stream));
    }

    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    #[allow(deprecated)] // Nodes use ring too, which needs no further build tools.
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(authorities)
        .with_no_client_auth();

    let name = ServerName::try_from(url.host.clone()).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    Ok(Box::new(connector.connect(name, stream).await?))
}

async fn within<T>(timeout: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let ms = timeout.as_millis();
    let late = |_| io::Error::other(format!("no answer within {ms} ms (--wait-ms)"));
    tokio::time::timeout(timeout, step).await.map_err(late)?
}

fn malformed() -> io::Error {
    io::Error::other("the server does not answer as Redis does")
}

fn broken(url: &Url, error: &io::Error) -> Error {
    Error::NotDone(format!("{url}: {error}")).with_hint(if url.has_tls {
        "check that Redis serves TLS there and asks for no client certificate; SSL_CERT_FILE names \
         a private authority"
    } else {
        "check that Redis runs there; one with TLS needs rediss://"
    })
}

fn password_hint() -> String {
    format!(
        "give the password in {PASSWORD_VARIABLE}, or as redis://USER:PASSWORD@HOST with %25 for \
         each `%`; give none if Redis has none"
    )
}
