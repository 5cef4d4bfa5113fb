//! The server's side of a connection: accepts TLS and plain text on one port, makes the handshake,
//! and records the client's certificate in its `Caller`. It authorizes nothing; `guard.rs` does
//! that for each request.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::caller::Handshake;
use crate::chain::Chain;
use crate::credentials::Loaded;
use crate::presented::Presented;
use crate::replay::{Replay, TLS_HANDSHAKE};
use crate::{Attempts, Caller, CertificateRole, Credentials, Error, Protocol, audit};

/// An accepted connection, with or without TLS: the first byte tells which. The handshake is part
/// of the first read or write, so a slow client delays no other one.
///
/// It accepts plain connections too; who may do what is decided for each request, by the
/// [`Caller`].
pub struct ServerStream<S>(State<S>);

enum State<S> {
    Opening(Pin<Box<dyn Future<Output = io::Result<Open<S>>> + Send>>),
    Open(Open<S>),
    /// It could not be opened.
    Closed,
}

enum Open<S> {
    Tls(Box<TlsStream<Replay<S>>>),
    Plain(Replay<S>),
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> ServerStream<S> {
    /// Wraps a connection of `caller`. Without a certificate, it stays as it is.
    pub fn new(
        stream: S,
        credentials: Option<Arc<Credentials>>,
        protocol: Protocol,
        caller: Caller,
        attempts: Attempts,
    ) -> Self {
        let server = credentials.and_then(|own| {
            let loaded = own.current();
            Some((loaded.server(protocol)?, own, loaded))
        });
        Self(match server {
            Some((server, own, loaded)) => State::Opening(Box::pin(open(
                stream, server, own, loaded, caller, attempts,
            ))),
            // Without TLS, `silent` makes the stream warn of a client that attempts a handshake.
            None => State::Open(Open::Plain(Replay {
                first: None,
                stream,
                silent: Some(caller),
            })),
        })
    }

    /// Returns the stream to use, after the handshake.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn Duplex>>> {
        if let State::Opening(opening) = &mut self.0 {
            let opened = ready!(opening.as_mut().poll(context));
            // This state stays if the opening has failed, so that its future is not polled again.
            self.0 = State::Closed;
            self.0 = State::Open(opened?);
        }
        Poll::Ready(match &mut self.0 {
            State::Open(Open::Tls(stream)) => Ok(Pin::new(&mut **stream)),
            State::Open(Open::Plain(stream)) => Ok(Pin::new(stream)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    server: Arc<ServerConfig>,
    own: Arc<Credentials>,
    loaded: Arc<Loaded>,
    caller: Caller,
    attempts: Attempts,
) -> io::Result<Open<S>> {
    // An address with many failed attempts is slowed down.
    attempts.wait(&caller).await;

    // The first byte tells whether the client speaks TLS.
    let mut first = [0];
    let first = (stream.read(&mut first).await? > 0).then_some(first[0]);
    let stream = Replay {
        first,
        stream,
        silent: None,
    };
    if first != Some(TLS_HANDSHAKE) {
        return Ok(Open::Plain(stream));
    }

    let accept = TlsAcceptor::from(server).accept(stream).into_fallible();
    let accepted = timeout(HANDSHAKE_MAX, accept).await;
    let (error, stream) = match accepted {
        Ok(Ok(stream)) => {
            let (_, connection) = stream.get_ref();
            let chain = connection.peer_certificates().unwrap_or_default();
            let handshake = handshake(chain, &loaded, &own.files().roles);
            if handshake.identity.is_some() {
                attempts.record(&caller, true);
            }
            caller.set_handshake(handshake);
            return Ok(Open::Tls(Box::new(stream)));
        }
        Ok(Err((error, stream))) => (error, Some(stream)),
        Err(_) => (io::ErrorKind::TimedOut.into(), None),
    };

    attempts.record(&caller, false);
    let reason = crate::client::explain(&error, "client");
    audit(&caller, None, None, "TLS handshake", &reason);
    if let Some(stream) = stream {
        linger(stream).await;
    }
    Err(io::Error::new(error.kind(), Error::Handshake(reason)))
}

/// Returns what a connection keeps of a handshake in which the client has presented `chain`.
fn handshake(chain: &[CertificateDer<'_>], own: &Loaded, roles: &[CertificateRole]) -> Handshake {
    let is_accepted = || {
        let verify = |(first, rest)| own.clients.verify_client_cert(first, rest, UnixTime::now());
        chain
            .split_first()
            .is_some_and(|chain| verify(chain).is_ok())
    };
    // rustls does not verify a resumed session again, so expiry is checked here. If a further
    // certificate of the chain has expired, a full verification shows whether it is needed.
    let presented = Presented::of(chain, roles)
        .filter(|chain| !chain.has_expired() && (!chain.has_expired_link || is_accepted()));
    let identity = presented.as_ref().and_then(|of| of.info.identity.clone());
    Handshake {
        identity: identity.map(Arc::new),
        presented,
        own_not_after: own.own.as_ref().map(Chain::accepted_until),
    }
}

/// Reads what the client has sent already. Otherwise the connection would be reset, and the client
/// might not see why it was refused.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let read = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // The connection is closed in any case.
    let _ = timeout(LINGER_MAX, read).await;
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Duplex for S {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> AsyncRead for ServerStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(context))?.poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> AsyncWrite for ServerStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context))?.poll_write_vectored(context, slices)
    }

    /// TLS copies all slices into its records, and most transports write them at once.
    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            State::Open(Open::Plain(stream)) => stream.is_write_vectored(),
            _ => true,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(context))?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            State::Open(Open::Tls(stream)) => Pin::new(&mut **stream).poll_shutdown(context),
            State::Open(Open::Plain(stream)) => Pin::new(stream).poll_shutdown(context),
            State::Opening(_) | State::Closed => Poll::Ready(Ok(())),
        }
    }
}

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const LINGER_MAX: Duration = Duration::from_secs(1);
