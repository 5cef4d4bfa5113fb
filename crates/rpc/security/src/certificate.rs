//! Reads an X.509 certificate without verifying it: its period of validity, its serial number, and
//! its *identity*, which is a name with roles.

use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use webpki::EndEntityCert;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;

use crate::files::read_pem;
use crate::{CertificateRole, Error, Identity};

pub(crate) type Certificate = CertificateInner<Raw>;

/// The validity and the identity of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The identity; `None` if the certificate states none.
    pub identity: Option<Identity>,
    /// The first moment at which it is valid.
    pub not_before: SystemTime,
    /// The last moment at which it is valid.
    pub not_after: SystemTime,
    /// The serial number, as `openssl x509 -serial` prints it.
    pub serial: String,
}

impl CertificateInfo {
    /// Reads the first certificate of a file in PEM format, without verifying it.
    ///
    /// # Errors
    /// The file cannot be read, or has no certificate.
    pub fn read(path: &Path) -> Result<Self, Error> {
        certificate_info(&read_first(path)?, &[]).map_err(|error| Error::certificate(path, error))
    }
}

pub(crate) fn read_first(path: &Path) -> Result<CertificateDer<'static>, Error> {
    let first = CertificateDer::from_pem_slice(read_pem(path)?.as_bytes());
    first.map_err(|_| Error::certificate(path, NO_CERTIFICATE))
}

/// Reads a certificate without verifying it. `roles` give roles to its DNS names.
///
/// # Errors
/// [`Error::Handshake`] if it cannot be decoded.
pub fn certificate_info(
    certificate: &CertificateDer<'_>,
    roles: &[CertificateRole],
) -> Result<CertificateInfo, Error> {
    let decoded =
        Certificate::from_der(certificate).map_err(|_| Error::Handshake(UNREADABLE.to_owned()))?;
    let signed = decoded.tbs_certificate();

    let serial = match signed.serial_number().as_bytes() {
        // This byte only keeps the number positive.
        [0, rest @ ..] if !rest.is_empty() => rest,
        whole => whole,
    };
    Ok(CertificateInfo {
        identity: identity_of(certificate, roles),
        not_before: signed.validity().not_before.to_system_time(),
        not_after: signed.validity().not_after.to_system_time(),
        serial: serial.iter().map(|byte| format!("{byte:02X}")).collect(),
    })
}

/// Returns the identity in the URIs of a certificate, or else the one that its DNS names have by
/// `roles`.
pub(crate) fn identity_of(
    certificate: &CertificateDer<'_>,
    roles: &[CertificateRole],
) -> Option<Identity> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let stated = Identity::of_uris(certificate.valid_uri_names());
    stated.or_else(|| {
        let mut names = certificate.valid_dns_names();
        names.find_map(|name| {
            let grants = roles.iter().filter(|role| role.matches(name));
            let grants: Vec<_> = grants.map(|role| role.grant().clone()).collect();
            (!grants.is_empty()).then(|| Identity::new(name, grants).ok())?
        })
    })
}

pub(crate) const NO_CERTIFICATE: &str = "has no certificate in PEM format";
const UNREADABLE: &str = "the certificate cannot be decoded";
