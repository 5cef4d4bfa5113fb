//! Verifies this process's own certificate and its chain up to a trusted authority, as its peers
//! will. So a bad certificate is refused when it is loaded, and an operator is warned before one
//! expires.

use std::time::{Duration, SystemTime};

use rustls::CertificateError;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::certificate::{NO_CERTIFICATE, certificate_info};
use crate::client::explain_certificate;
use crate::{CertificateInfo, CertificateRole, Role};

/// A verified certificate with its path to a trusted authority.
pub(crate) struct Chain {
    pub(crate) own: CertificateInfo,
    intermediates: Vec<CertificateInfo>,
    authority: Option<CertificateInfo>,
    /// Whether others accept it from a server.
    pub(crate) serves: bool,
    /// Whether others accept it from a client.
    calls: bool,
}

/// What a program uses its certificate for.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Purpose {
    pub(crate) role: Option<Role>,
    pub(crate) serves: bool,
    pub(crate) calls: bool,
}

/// The authorities, and the verifiers that trust them.
pub(crate) struct Trust<'a> {
    pub(crate) authorities: &'a [CertificateDer<'a>],
    pub(crate) servers: &'a WebPkiServerVerifier,
    pub(crate) clients: &'a dyn ClientCertVerifier,
    pub(crate) provider: &'a CryptoProvider,
}

impl Chain {
    /// Checks certificates as the other parties will: they trust the same authorities.
    pub(crate) fn verify(
        certificates: &[CertificateDer<'_>],
        trust: &Trust<'_>,
        roles: &[CertificateRole],
    ) -> Result<Self, String> {
        let (first, rest) = certificates.split_first().ok_or(NO_CERTIFICATE)?;
        let now = UnixTime::now();
        let any = ServerName::try_from("any").map_err(|error| error.to_string())?;

        // The chain must be valid for a server, under any name, or for a client.
        let as_server = trust
            .servers
            .verify_server_cert(first, rest, &any, &[], now);
        let as_server = as_server.err().filter(|error| !is_about_name(error));
        let as_client = trust.clients.verify_client_cert(first, rest, now).err();
        let usage = match (&as_server, &as_client) {
            (None, _) => KeyUsage::server_auth(),
            (_, None) => KeyUsage::client_auth(),
            // For a client's certificate, the server's verifier reports only the wrong usage, which
            // would hide the real fault.
            (Some(server), Some(client)) if is_about_usage(server) => {
                return Err(explain_certificate(client));
            }
            (Some(server), _) => return Err(explain_certificate(server)),
        };

        // The verifiers do not return the path, and the files may have certificates beside it.
        let anchors = trust.authorities.iter().map(anchor_from_trusted_cert);
        let anchors: Vec<_> = anchors.filter_map(Result::ok).collect();
        let algorithms = trust.provider.signature_verification_algorithms.all;
        let own = EndEntityCert::try_from(first).map_err(|error| error.to_string())?;
        let path = own.verify_for_usage(algorithms, &anchors, rest, now, usage, None, None);
        let path = path.map_err(|error| error.to_string())?;

        let info = |certificate: &CertificateDer<'_>| certificate_info(certificate, &[]).ok();
        let authorities = trust.authorities.iter().filter(|authority| {
            anchor_from_trusted_cert(authority).is_ok_and(|anchor| anchor == *path.anchor())
        });
        let intermediates = path.intermediate_certificates();
        Ok(Self {
            own: certificate_info(first, roles).map_err(|error| error.to_string())?,
            intermediates: intermediates.filter_map(|link| info(&link.der())).collect(),
            // An authority that was renewed with its key may be there twice.
            authority: authorities.filter_map(info).max_by_key(|of| of.not_after),
            serves: as_server.is_none(),
            calls: as_client.is_none(),
        })
    }

    /// The last moment at which all its certificates are valid.
    pub(crate) fn not_after(&self) -> SystemTime {
        let ends = self.links().map(|(_, link)| link.not_after);
        ends.fold(self.own.not_after, SystemTime::min)
    }

    /// The last moment at which TLS handshakes accept it. They do not check whether the certificate
    /// of the authority has expired.
    pub(crate) fn accepted_until(&self) -> SystemTime {
        let ends = self.intermediates.iter().map(|link| link.not_after);
        ends.fold(self.own.not_after, SystemTime::min)
    }

    /// Describes the first certificate that should have been replaced already, if there is one.
    pub(crate) fn overdue(&self) -> Option<String> {
        let now = SystemTime::now();
        let left = |link: &CertificateInfo| link.not_after.duration_since(now).unwrap_or_default();
        let overdue = self.links().filter(|(_, link)| {
            let lifetime = link.not_after.duration_since(link.not_before);
            left(link) <= REPLACE_BEFORE.min(lifetime.unwrap_or_default() / 3)
        });
        let (name, link) = overdue.min_by_key(|(_, link)| link.not_after)?;
        Some(match left(link).as_secs() / 3_600 {
            0 if left(link).is_zero() => format!("{name} has expired"),
            0 => format!("{name} expires within the hour"),
            1 => format!("{name} expires in 1 hour"),
            hours @ 2..48 => format!("{name} expires in {hours} hours"),
            hours => format!("{name} expires in {} days", hours / 24),
        })
    }

    /// Returns what it lacks for a purpose.
    pub(crate) fn lacks(&self, purpose: Purpose) -> Vec<String> {
        let identity = self.own.identity.as_ref();
        let has = |role| identity.is_some_and(|identity| identity.has(role));
        let role = purpose.role.filter(|role| !has(*role));
        let role = role.map(|role| format!("it does not state the role `{}`", role.name()));
        let usages = [
            (purpose.serves && !self.serves, "serverAuth"),
            (purpose.calls && !self.calls, "clientAuth"),
        ];
        let usages = usages.into_iter().filter(|(is_missing, _)| *is_missing);
        let usages = usages.map(|(_, usage)| format!("it lacks the extended key usage {usage}"));
        role.into_iter().chain(usages).collect()
    }

    fn links(&self) -> impl Iterator<Item = (&'static str, &CertificateInfo)> {
        let intermediates = self.intermediates.iter();
        let authority = self.authority.iter();
        std::iter::once(("it", &self.own))
            .chain(intermediates.map(|link| ("an intermediate certificate of its chain", link)))
            .chain(authority.map(|link| ("the certificate of its CA", link)))
    }
}

/// Returns whether a certificate has failed only for its host name. The name is verified last, so
/// the authority and the dates are right.
pub(crate) fn is_about_name(error: &rustls::Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })
    )
}

fn is_about_usage(error: &rustls::Error) -> bool {
    use CertificateError::{InvalidPurpose, InvalidPurposeContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. })
    )
}

/// A certificate is overdue with less than this time left, and less than a third of its lifetime,
/// which is when common tools renew it.
const REPLACE_BEFORE: Duration = Duration::from_secs(30 * 24 * 3_600);
