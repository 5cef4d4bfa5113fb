//! The certificate authority (CA) of one cluster, kept as files in a directory. It signs the
//! certificates of nodes, gateways and clients, and writes their roles into them as URIs.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};

use crate::durable::sync_name;
use crate::files::{AUTHORITY, read_key};
use crate::{Error, Identity, Result, Role};

/// When a certificate becomes valid, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    /// The present time.
    pub now: SystemTime,
    /// The time for which it is valid.
    pub valid_for: Duration,
}

/// The files of a new certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its private key, which only the owner can read.
    pub key: PathBuf,
}

/// An authority whose certificate `ca.crt` and key `ca.key` are in a directory.
pub struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority in a directory, which is created if it is missing.
    ///
    /// # Errors
    /// [`Error::File`] if the directory has an authority already, or cannot be written.
    pub fn create(directory: &Path, lifetime: Lifetime) -> Result<Self> {
        let certificate = directory.join(AUTHORITY);
        let key = directory.join(KEY);
        for path in [&certificate, &key] {
            if path.exists() {
                let exists = std::io::Error::from(std::io::ErrorKind::AlreadyExists);
                return Err(Error::file(path, &exists));
            }
        }
        let created = fs::create_dir_all(directory).and_then(|()| sync_name(directory));
        created.map_err(|reason| Error::file(directory, &reason))?;
        let pair = new_key(&key)?;
        let params = dated(authority_params(), lifetime);
        let signed = params.self_signed(&pair);
        let signed = signed.map_err(|error| Error::certificate(&certificate, error))?;
        write(&key, &pair.serialize_pem(), OWNER_ONLY)?;
        write(&certificate, &signed.pem(), READABLE)?;
        Self::open(directory)
    }

    /// Opens the authority in a directory.
    ///
    /// # Errors
    /// [`Error::File`] if there is none, or [`Error::Certificate`] if its key is invalid.
    pub fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(KEY);
        let key = read_key(&path)?;
        let key = KeyPair::from_pem(&key).map_err(|error| Error::certificate(&path, error))?;
        Ok(Self {
            directory: directory.to_owned(),
            issuer: Issuer::new(authority_params(), key),
        })
    }

    /// Issues a certificate for an identity, as `NAME.crt` and `NAME.key` in the directory of the
    /// authority. Older files of that name are replaced. Other programs check `hosts`: the names
    /// and addresses of a server.
    ///
    /// # Errors
    /// [`Error::Text`] for an invalid host, or [`Error::File`] if the directory cannot be written.
    pub fn issue(
        &self,
        identity: &Identity,
        hosts: &[String],
        lifetime: Lifetime,
    ) -> Result<Issued> {
        let name = identity.name();
        let file = |ending| self.directory.join(format!("{name}.{ending}"));
        let certificate = file("crt");
        let key = file("key");
        // On a file system that ignores case, as that of macOS, `CA.key` is the authority's key too.
        if format!("{name}.crt").eq_ignore_ascii_case(AUTHORITY) {
            return Err(Error::text(name, "the certificate authority has this name"));
        }

        let params = holder_params(identity, hosts)?;
        let failed = |error: rcgen::Error| Error::certificate(&certificate, error);
        let pair = new_key(&key)?;
        let signed = dated(params, lifetime).signed_by(&pair, &self.issuer);
        let signed = signed.map_err(failed)?;
        write(&key, &pair.serialize_pem(), OWNER_ONLY)?;
        write(&certificate, &signed.pem(), READABLE)?;
        Ok(Issued { certificate, key })
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

fn new_key(path: &Path) -> Result<KeyPair> {
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
    pair.map_err(|error| Error::certificate(path, error))
}

/// Describes the certificate of a node, gateway or client.
pub(crate) fn holder_params(identity: &Identity, hosts: &[String]) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts.to_vec())
        .map_err(|_| Error::text(&hosts.join(" "), "is not a host name"))?;
    for uri in identity.uris() {
        let uri = uri.try_into();
        let uri = uri.map_err(|_| Error::text(identity.name(), "is not ASCII"))?;
        params.subject_alt_names.push(SanType::URI(uri));
    }

    params.distinguished_name = subject(identity.name());
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    // Only gateways and nodes are servers. The role of a node includes that of a gateway.
    if identity.has(Role::Gateway) {
        let server = ExtendedKeyUsagePurpose::ServerAuth;
        params.extended_key_usages.push(server);
    }
    Ok(params)
}

/// Describes the certificate of an authority. It is the same for each one, so that the key is
/// enough to issue certificates.
pub(crate) fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject("DynamoKV authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn subject(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

/// Sets the period in which a certificate is valid.
pub(crate) fn dated(mut params: CertificateParams, lifetime: Lifetime) -> CertificateParams {
    let Lifetime { now, valid_for } = lifetime;
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(CLOCK_SKEW_MAX);
    params.not_after = epoch + now + valid_for;
    params
}

/// Replaces a file at once, so that a program which watches it never reads a part.
fn write(path: &Path, text: &str, mode: u32) -> Result<()> {
    let new = path.with_extension("new");
    let write = || {
        // A leftover file is removed, since it would keep its permissions, which may be wider.
        match fs::remove_file(&new) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        let mut file = options.open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        // The rename is durable only once the directory is synced.
        sync_name(path)
    };
    write().map_err(|reason| Error::file(path, &reason))
}

const KEY: &str = "ca.key";
const OWNER_ONLY: u32 = 0o600;
const READABLE: u32 = 0o644;
/// A new certificate is valid on machines whose clocks are late by this time.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);
