//! The client's side of a connection: makes the TLS handshake, checks the role of the server, and
//! falls back to plain text if the mode allows it. It also turns TLS errors into advice for
//! operators.
//!
//! A certificate is *denied* if the cluster has revoked it by its serial number.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::presented::Presented;
use crate::replay::Replay;
use crate::{Credentials, Error, Role, TlsMode, Tokens};

/// A connection to a server, with or without TLS.
pub enum ClientStream<S> {
    /// Without TLS.
    Plain(S),
    /// With TLS.
    Tls(Box<Confirmed<S>>),
}

/// Connects to the server at `address`, `host:port`. `open` makes the transport connection; with
/// [`TlsMode::Optional`] it is called again if the server does not support TLS.
///
/// With a role, the server's certificate must have it. Writes fail once that certificate has
/// expired.
///
/// # Errors
/// The failure of `open`, or [`Error::Handshake`] as the inner error.
pub async fn connect<S, F>(
    address: &str,
    credentials: &Credentials,
    mode: TlsMode,
    role: Option<Role>,
    open: impl Fn() -> F,
) -> io::Result<ClientStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = io::Result<S>>,
{
    let stream = open().await?;
    if mode == TlsMode::Off {
        return Ok(ClientStream::Plain(stream));
    }

    let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| handshake(format!("{host:?} is not a host name")))?;

    let client = TlsConnector::from(credentials.current().client.clone());
    match client.connect(name, stream).await {
        Ok(stream) => {
            let server = Server::of(&stream, credentials, role)?;
            let stream = confirm(stream).await?;
            Ok(ClientStream::Tls(Box::new(Confirmed(stream, server))))
        }
        Err(error) if mode == TlsMode::Optional && is_plain_server(&error) => {
            Ok(ClientStream::Plain(open().await?))
        }
        Err(error) => Err(handshake(explain(&error, "server"))),
    }
}

/// A connection whose server has verified the client.
pub struct Confirmed<S>(Replay<TlsStream<S>>, Server);

/// The certificate of a server. It is checked before each write, since a server that runs with a
/// stolen key would not end the connection by itself when that is denied or expires.
struct Server {
    presented: Presented,
    /// The node's table of access tokens, which also lists the denied certificates.
    tokens: Arc<OnceLock<Arc<Tokens>>>,
}

impl Server {
    fn of<S>(stream: &TlsStream<S>, own: &Credentials, role: Option<Role>) -> io::Result<Self> {
        let (_, connection) = stream.get_ref();
        let chain = connection.peer_certificates().unwrap_or_default();
        let presented = Presented::of(chain, &own.files().roles);
        let presented = presented.ok_or_else(|| wrong_certificate("it cannot be decoded"))?;
        let identity = presented.info.identity.as_ref();
        if let Some(role) = role.filter(|role| !identity.is_some_and(|of| of.has(*role))) {
            let role = role.name();
            return Err(handshake(format!(
                "the certificate of the server does not have the role `{role}`"
            )));
        }
        let tokens = Arc::clone(&own.tokens);
        let server = Self { presented, tokens };
        server.check()?;
        Ok(server)
    }

    fn check(&self) -> io::Result<()> {
        let tokens = self.tokens.get();
        if tokens.is_some_and(|tokens| tokens.denies(&self.presented.number)) {
            Err(wrong_certificate("it is denied"))
        } else if self.presented.has_expired() {
            Err(wrong_certificate("it has expired"))
        } else {
            Ok(())
        }
    }
}

fn wrong_certificate(reason: &str) -> io::Error {
    handshake(format!("certificate of the server: {reason}"))
}

/// Waits for the first byte of the server, and returns a stream that yields that byte again.
///
/// With TLS 1.3, the server verifies the client's certificate only after the client has finished
/// the handshake. The protocol above would not pass on the reason of a refusal.
async fn confirm<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: TlsStream<S>,
) -> io::Result<Replay<TlsStream<S>>> {
    let mut first = [0];
    let first = match timeout(CONFIRM_MAX, stream.read(&mut first)).await {
        Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(Ok(_)) => Some(first[0]),
        Ok(Err(error)) => return Err(handshake(explain(&error, "server"))),
        // Silence is no failure: some proxies send nothing before the client does.
        Err(_) => None,
    };
    Ok(Replay {
        first,
        stream,
        silent: None,
    })
}

fn handshake(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Error::Handshake(reason))
}

/// Returns whether the server answered in another protocol. A connection that was only closed may
/// belong to a server that stops, and the next one may require TLS.
fn is_plain_server(error: &io::Error) -> bool {
    matches!(of_tls(error), Some(rustls::Error::InvalidMessage(_)))
}

fn of_tls(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Describes the failure of a handshake. `other` is the other side.
pub(crate) fn explain(error: &io::Error, other: &str) -> String {
    match of_tls(error) {
        Some(rustls::Error::InvalidMessage(_)) => format!("the {other} does not use TLS"),
        Some(rustls::Error::AlertReceived(alert)) => {
            format!(
                "the {other} refused the handshake: {}",
                explain_alert(*alert)
            )
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            let reason = of_tls(error).map(explain_certificate).unwrap_or_default();
            format!("certificate of the {other}: {reason}")
        }
        Some(error) => error.to_string(),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            format!("the {other} closed the connection during the TLS handshake")
        }
        None => error.to_string(),
    }
}

/// Says what is wrong with a certificate.
pub(crate) fn explain_certificate(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(reason) = error else {
        return error.to_string();
    };
    let plain = match reason {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet; check the clocks"
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "it was not signed by a trusted authority, or is from another secret"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "a signature in its chain has an unsupported algorithm; use ECDSA on P-256 or P-384 \
             with SHA-256 or SHA-384, RSA with SHA-256, SHA-384 or SHA-512, or Ed25519"
        }
        CertificateError::BadEncoding => "it is malformed; issue it again",
        CertificateError::Other(other) => return explain_rare(other.0.as_ref()),
        _ => return reason.to_string(),
    };
    plain.to_owned()
}

fn explain_rare(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref() {
        // Programs such as `openssl req -x509` make certificates of authorities by default.
        Some(webpki::Error::CaUsedAsEndEntity) => {
            "it is a CA certificate, which can only sign other certificates".to_owned()
        }
        Some(webpki::Error::EndEntityUsedAsCa) => {
            "it was signed by a certificate that is not a CA".to_owned()
        }
        Some(webpki::Error::UnsupportedCertVersion) => {
            "it is not of X.509 version 3; issue it with a subject alternative name".to_owned()
        }
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "it has an unknown critical extension; issue it without that one".to_owned()
        }
        _ => error.to_string(),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let plain = match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "the certificate was not signed by an authority that it trusts"
        }
        AlertDescription::CertificateExpired => "the certificate has expired",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "it does not accept the certificate",
        AlertDescription::CertificateRequired => "a certificate is required",
        other => return format!("{other:?}"),
    };
    plain.to_owned()
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            // A slow server may refuse the certificate after `confirm` has stopped waiting, so its
            // alert is explained here too.
            Self::Tls(stream) => {
                Pin::new(&mut stream.0)
                    .poll_read(context, buffer)
                    .map_err(|error| match of_tls(&error) {
                        Some(rustls::Error::AlertReceived(_)) => {
                            handshake(explain(&error, "server"))
                        }
                        _ => error,
                    })
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => {
                stream.1.check()?;
                Pin::new(&mut stream.0).poll_write(context, bytes)
            }
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Self::Tls(stream) => {
                stream.1.check()?;
                Pin::new(&mut stream.0).poll_write_vectored(context, slices)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.0.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(&mut stream.0).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(&mut stream.0).poll_shutdown(context),
        }
    }
}

/// Longest wait for a server that sends nothing by itself.
const CONFIRM_MAX: Duration = Duration::from_millis(200);
