//! What a certificate says: its validity and its identity.

use std::path::Path;
use std::time::SystemTime;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Reader, SliceReader, Tag};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use webpki::EndEntityCert;

use crate::files::read_pem;
use crate::{CertificateRole, Error, Identity};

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
    let (serial, not_before, not_after) =
        serial_and_validity(certificate).map_err(|_| Error::Handshake(UNREADABLE.to_owned()))?;
    Ok(CertificateInfo {
        identity: identity_of(certificate, roles),
        not_before,
        not_after,
        serial,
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

/// Returns the content of the part that the issuer has signed.
pub(crate) fn signed_fields(certificate: &[u8]) -> der::Result<&[u8]> {
    let whole: AnyRef<'_> = SliceReader::new(certificate)?.decode()?;
    let signed: AnyRef<'_> = SliceReader::new(whole.value())?.decode()?;
    Ok(signed.value())
}

/// The verifier checks these dates, but does not return them.
fn serial_and_validity(certificate: &[u8]) -> der::Result<(String, SystemTime, SystemTime)> {
    let mut fields = SliceReader::new(signed_fields(certificate)?)?;
    // An explicit version comes first, in all certificates that have extensions.
    if Tag::peek(&fields)?.is_context_specific() {
        fields.decode::<AnyRef<'_>>()?;
    }
    let serial = match fields.decode::<AnyRef<'_>>()?.value() {
        // This byte only keeps the number positive.
        [0, rest @ ..] if !rest.is_empty() => rest,
        whole => whole,
    };
    let serial = serial.iter().map(|byte| format!("{byte:02X}")).collect();
    for _algorithm_issuer in 0..2 {
        fields.decode::<AnyRef<'_>>()?;
    }
    let validity: AnyRef<'_> = fields.decode()?;
    validity.sequence(|dates| Ok((serial, time(dates)?, time(dates)?)))
}

fn time<'a>(reader: &mut SliceReader<'a>) -> der::Result<SystemTime> {
    if Tag::peek(reader)? == Tag::UtcTime {
        Ok(reader.decode::<UtcTime>()?.to_system_time())
    } else {
        Ok(reader.decode::<GeneralizedTime>()?.to_system_time())
    }
}

pub(crate) const NO_CERTIFICATE: &str = "has no certificate in PEM format";
const UNREADABLE: &str = "the certificate cannot be decoded";
