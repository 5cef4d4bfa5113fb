//! Reads back what a certificate was issued with, so that a renewal can keep it.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use der::asn1::AnyRef;
use der::{Decode, Reader, SliceReader, Tagged};

use crate::authority::CLOCK_SKEW_MAX;
use crate::certificate::{read_first, signed_fields};
use crate::{Error, Identity, Result, certificate_info};

// Tags and an object identifier of RFC 5280.
const EXTENSIONS: u32 = 3;
const DNS_NAME: u32 = 2;
const IP_ADDRESS: u32 = 7;
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

/// The arguments of [`Authority::issue`](crate::Authority::issue).
#[derive(Debug)]
#[allow(clippy::exhaustive_structs)]
pub struct Terms {
    /// The name and the roles.
    pub identity: Identity,
    /// The names and addresses of a server.
    pub hosts: Vec<String>,
    /// The time from the issue to the expiry.
    pub valid_for: Duration,
}

impl Terms {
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
            valid_for: validity.unwrap_or_default().saturating_sub(CLOCK_SKEW_MAX),
        })
    }
}

/// The verifier lists DNS names, but no addresses.
fn hosts(certificate: &[u8]) -> der::Result<Vec<String>> {
    let fields = elements(signed_fields(certificate)?)?;
    let Some(extensions) = fields
        .iter()
        .find(|field| tag_of(field) == Some(EXTENSIONS))
    else {
        return Ok(Vec::new());
    };

    for extension in wrapped_sequence(extensions)? {
        if let [id, .., names] = elements(extension.value())?.as_slice()
            && id.value() == SUBJECT_ALT_NAME
        {
            return Ok(wrapped_sequence(names)?.iter().filter_map(host).collect());
        }
    }
    Ok(Vec::new())
}

fn host(name: &AnyRef<'_>) -> Option<String> {
    let bytes = name.value();
    match tag_of(name)? {
        DNS_NAME => String::from_utf8(bytes.to_vec()).ok(),
        IP_ADDRESS => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}

/// Returns the number of a context-specific tag.
fn tag_of(element: &AnyRef<'_>) -> Option<u32> {
    let tag = element.tag();
    tag.is_context_specific().then(|| tag.number().value())
}

fn wrapped_sequence<'a>(wrapper: &AnyRef<'a>) -> der::Result<Vec<AnyRef<'a>>> {
    elements(AnyRef::from_der(wrapper.value())?.value())
}

fn elements(content: &[u8]) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(content)?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.decode()?);
    }
    Ok(elements)
}
