//! The paths of the PEM files with certificates and keys, and how these are read. It also has the
//! rules that give roles to certificates by their DNS names.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::{Error, Grant, Result};

/// Paths of PEM files, and the roles of certificates that state none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    pub(crate) authority: PathBuf,
    /// The chain of certificates, and its private key.
    pub(crate) own: Option<(PathBuf, PathBuf)>,
    pub(crate) roles: Vec<CertificateRole>,
}

impl Files {
    /// Certificates of the authorities that are trusted. Several in one file are all trusted.
    pub fn trusting(authority: impl Into<PathBuf>) -> Self {
        Self {
            authority: authority.into(),
            own: None,
            roles: Vec::new(),
        }
    }

    /// The files of a party with a certificate. By default, the key has the name of the certificate
    /// with the ending `.key`, and the authorities are in `ca.crt` in the same directory.
    pub fn with_certificate(
        certificate: impl Into<PathBuf>,
        key: Option<PathBuf>,
        authority: Option<PathBuf>,
    ) -> Self {
        let certificate = certificate.into();
        let key = key.unwrap_or_else(|| certificate.with_extension("key"));
        let authority = authority.unwrap_or_else(|| certificate.with_file_name(AUTHORITY));
        Self {
            own: Some((certificate, key)),
            ..Self::trusting(authority)
        }
    }

    /// Gives roles to certificates that state none.
    #[must_use]
    pub fn with_roles(self, roles: Vec<CertificateRole>) -> Self {
        Self { roles, ..self }
    }

    /// The path of the certificate, if there is one.
    pub fn certificate(&self) -> Option<&Path> {
        self.own
            .as_ref()
            .map(|(certificate, _)| certificate.as_path())
    }
}

/// A role for certificates with a DNS name, for authorities that cannot write roles into
/// certificates. The text form is `NAME=GRANT`; `*.example.org` matches all names below that one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRole {
    name: String,
    grant: Grant,
}

impl CertificateRole {
    pub(crate) fn matches(&self, name: &str) -> bool {
        match self.name.strip_prefix('*') {
            Some(end) => name.len() > end.len() && name.to_ascii_lowercase().ends_with(end),
            None => name.eq_ignore_ascii_case(&self.name),
        }
    }

    pub(crate) fn grant(&self) -> &Grant {
        &self.grant
    }
}

impl FromStr for CertificateRole {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (name, grant) = text.split_once('=').ok_or_else(|| {
            Error::text(text, "must be `NAME=ROLE`, such as `*.kv.example.org=node`")
        })?;
        let end = name.strip_prefix("*.").unwrap_or(name);
        if end.is_empty() || end.contains('*') {
            return Err(Error::text(
                text,
                "the name must be a DNS name, or `*.` and the end of one",
            ));
        }
        Ok(Self {
            name: name.to_ascii_lowercase(),
            grant: grant.parse()?,
        })
    }
}

/// Returns the text of a file without byte-order marks, which some editors write. Files that were
/// joined have them in the middle too.
pub(crate) fn without_marks(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\u{feff}', "")
}

/// Reads a file in PEM format.
pub(crate) fn read_pem(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).map_err(|reason| Error::file(path, &reason))?;
    Ok(without_marks(&bytes))
}

/// Reads a private key in PEM format.
pub(crate) fn read_key(path: &Path) -> Result<String> {
    let pem = read_pem(path)?;
    // The label of PKCS #8, and the header of the older formats.
    if pem.contains("BEGIN ENCRYPTED") || pem.contains("4,ENCRYPTED") {
        let reason = "the key is encrypted; write it without a passphrase, by `openssl pkey`";
        return Err(Error::certificate(path, reason));
    }
    Ok(pem)
}

/// The name of the file with the authorities, in the directory of a certificate.
pub(crate) const AUTHORITY: &str = "ca.crt";
