//! Reads back what a certificate was issued with, so that a renewal can keep it.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use x509_cert::der::{self, Decode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::authority::CLOCK_SKEW_MAX;
use crate::certificate::{Certificate, read_first};
use crate::{Error, Identity, Result, certificate_info};

/// The arguments of [`Authority::issue`](crate::Authority::issue).
#[derive(Debug)]
#[allow(clippy::exhaustive_structs)]
pub struct IssueOptions {
    /// The name and the roles.
    pub identity: Identity,
    /// The names and addresses of a server.
    pub hosts: Vec<String>,
    /// The time from the issue to the expiry.
    pub valid_for: Duration,
}

impl IssueOptions {
    /// Reads the first certificate of a file in PEM format, without verifying it.
    ///
    /// # Errors
    /// The file cannot be read, or has no certificate that states an identity.
    pub fn read(path: &Path) -> Result<Self> {
        let certificate = read_first(path)?;
        let info = certificate_info(&certificate, &[]);
        let info = info.map_err(|error| Error::certificate(path, error))?;
        let validity = info.not_after.duration_since(info.not_before);

        Ok(Self {
            identity: info
                .identity
                .ok_or_else(|| Error::certificate(path, "states no roles"))?,
            hosts: hosts(&certificate).map_err(|error| Error::certificate(path, error))?,
            // The authority has dated the start back by this much.
            valid_for: validity.unwrap_or_default().saturating_sub(CLOCK_SKEW_MAX),
        })
    }
}

fn hosts(certificate: &[u8]) -> der::Result<Vec<String>> {
    let decoded = Certificate::from_der(certificate)?;
    let extension = decoded.tbs_certificate().get_extension()?;
    let (_is_critical, SubjectAltName(names)) = extension.unwrap_or_default();
    Ok(names.iter().filter_map(host).collect())
}

fn host(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(address) => {
            let v4 = <[u8; 4]>::try_from(address.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(address.as_bytes()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}
