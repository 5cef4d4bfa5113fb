//! The TLS configurations of a process, built from its certificate, its key and the trusted
//! authorities. They are replaced when the files change, without a restart.
//!
//! A *look* is one check of the files for changes. The *purpose* is what the process needs of its
//! certificate: a role, and the use as a server or as a client.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::certificate::NO_CERTIFICATE;
use crate::chain::{Chain, Purpose, Trust};
use crate::files::{read_key, read_pem};
use crate::verify::ServerVerifier;
use crate::{Error, Files, Identity, Result, Tokens, serial_number};

/// The protocol over TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC.
    Http2,
    /// HTTP/1.1.
    Http1,
}

/// The certificates of one party. They are read again when their files change. Files that cannot be
/// used never replace those in use.
///
/// The files are looked at when a connection is made, at most once a second, so no task has to
/// watch them. A change affects new connections.
pub struct Credentials {
    source: Box<dyn Source>,
    files: Files,
    purpose: Purpose,
    current: ArcSwap<Loaded>,
    look: Mutex<Look>,
    /// Knows the certificates that the cluster has revoked (*denied*); set on a node only. Its
    /// connections to servers share it.
    pub(crate) tokens: Arc<OnceLock<Arc<Tokens>>>,
}

/// The last look at the files.
struct Look {
    at: Instant,
    /// The contents in use.
    contents: Contents,
    /// Why the present files are not in use, and whether that was logged.
    refused: Option<(Error, bool)>,
}

/// What one version of the files contains.
pub(crate) struct Loaded {
    http2: Option<Arc<ServerConfig>>,
    http1: Option<Arc<ServerConfig>>,
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) clients: Arc<dyn ClientCertVerifier>,
    pub(crate) own: Option<Chain>,
}

impl Loaded {
    /// Returns the configuration of a server; `None` without a certificate.
    pub(crate) fn server(&self, protocol: Protocol) -> Option<Arc<ServerConfig>> {
        match protocol {
            Protocol::Http2 => self.http2.clone(),
            Protocol::Http1 => self.http1.clone(),
        }
    }

    fn lacks(&self, purpose: Purpose) -> Vec<String> {
        let own = self.own.as_ref();
        own.map(|own| own.lacks(purpose)).unwrap_or_default()
    }
}

impl Credentials {
    /// Reads the files.
    ///
    /// # Errors
    /// The first file that cannot be used: it is missing, malformed or expired, the key does not
    /// match, or the certificate was not signed by an authority in the same configuration.
    pub fn load(files: Files) -> Result<Self> {
        Self::load_for(files, Purpose::default())
    }

    /// Like [`load`](Self::load). No later certificate is used that serves the purpose less well.
    pub(crate) fn load_for(files: Files, purpose: Purpose) -> Result<Self> {
        Self::from_source(Box::new(files.clone()), files, purpose)
    }

    /// Reads the certificates from `source`. `files` only supplies the roles of DNS names, and the
    /// paths that errors name.
    pub(crate) fn from_source(
        source: Box<dyn Source>,
        files: Files,
        purpose: Purpose,
    ) -> Result<Self> {
        let contents = source.read(SystemTime::now())?;
        let loaded = contents.load(&files)?;
        Ok(Self {
            source,
            current: ArcSwap::from_pointee(loaded),
            look: Mutex::new(Look {
                at: Instant::now(),
                contents,
                refused: None,
            }),
            files,
            purpose,
            tokens: Arc::default(),
        })
    }

    /// The files.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The own identity, if the certificate states one.
    pub fn identity(&self) -> Option<Identity> {
        self.current().own.as_ref()?.own.identity.clone()
    }

    /// The last moment at which the own certificate is valid, and all on which it depends: the
    /// intermediate ones, and that of its authority.
    pub fn not_after(&self) -> Option<SystemTime> {
        Some(self.current().own.as_ref()?.not_after())
    }

    /// Returns the time until [`not_after`](Self::not_after); zero from then on.
    pub fn expires_in(&self) -> Option<Duration> {
        let left = self.not_after()?.duration_since(SystemTime::now());
        Some(left.unwrap_or_default())
    }

    /// Returns whether a certificate of the own chain should have been replaced already: it has
    /// less than 30 days left, and less than a third of its lifetime.
    pub fn expires_soon(&self) -> bool {
        let loaded = self.current();
        loaded.own.as_ref().and_then(Chain::overdue).is_some()
    }

    /// Returns whether every TLS handshake fails, because the own certificate or an intermediate
    /// one has expired.
    pub fn has_expired(&self) -> bool {
        let until = self.current().own.as_ref().map(Chain::accepted_until);
        until.is_some_and(|until| until < SystemTime::now())
    }

    /// Returns whether the own certificate is that of a server, but clients refuse it as one.
    pub(crate) fn lacks_server_auth(&self) -> bool {
        self.purpose.serves && self.current().own.as_ref().is_some_and(|own| !own.serves)
    }

    /// Describes what an operator must correct about the own certificate, if anything.
    pub fn problem(&self) -> Option<String> {
        let refused = self.refused();
        let loaded = self.current();
        let own = loaded.own.as_ref()?;
        let serial = serial_number(&own.own.serial).unwrap_or_default();
        let is_denied = self
            .tokens
            .get()
            .is_some_and(|tokens| tokens.denies(&serial));
        let mut problems = own.lacks(self.purpose);
        problems.extend(is_denied.then(|| "it is denied".to_owned()));
        problems.extend(own.overdue());
        problems.extend(refused.map(|reason| format!("the new one is not used: {reason}")));
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    /// Returns why the present files are not in use, if they are not.
    pub fn refused(&self) -> Option<String> {
        self.look();
        let look = self.look.lock();
        let (error, _) = look.refused.as_ref()?;
        Some(error.to_string())
    }

    pub(crate) fn current(&self) -> Arc<Loaded> {
        self.look();
        self.current.load_full()
    }

    fn look(&self) {
        // If the lock is taken, another connection is already checking the files.
        let Some(mut look) = self.look.try_lock() else {
            return;
        };
        if look.at.elapsed() < LOOK_EVERY {
            return;
        }
        look.at = Instant::now();
        // Refused files are tried at each look: a certificate may become valid.
        let failure = self.replace(&mut look.contents).err();
        let before = look.refused.take();
        look.refused = failure.map(|error| {
            // An error is logged only when it is seen twice: the files are replaced one after the
            // other, and do not match in between.
            let is_same = before.as_ref().is_some_and(|(old, _)| *old == error);
            if is_same && before.is_some_and(|(_, logged)| !logged) {
                tracing::warn!(%error, "new certificate refused");
            }
            (error, is_same)
        });
    }

    /// Loads the files if they differ from those in use. Refuses a certificate that lacks something
    /// of the purpose that the present one has.
    fn replace(&self, in_use: &mut Contents) -> Result<()> {
        let found = self.source.read(SystemTime::now())?;
        if found == *in_use {
            return Ok(());
        }
        let loaded = found.load(&self.files)?;
        let lacked = self.current.load().lacks(self.purpose);
        let mut lacks = loaded.lacks(self.purpose).into_iter();
        let lost = lacks.find(|lack| !lacked.contains(lack));
        if let Some((lost, path)) = lost.zip(self.files.certificate()) {
            return Err(Error::certificate(path, lost));
        }
        let serial = loaded.own.as_ref().map(|chain| chain.own.serial.clone());
        self.current.store(Arc::new(loaded));
        *in_use = found;
        tracing::info!(serial, "certificate replaced");
        Ok(())
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

/// Where certificates come from.
pub(crate) trait Source: Send + Sync {
    /// Returns those that are to be used at this time.
    fn read(&self, now: SystemTime) -> Result<Contents>;
}

impl Source for Files {
    fn read(&self, _: SystemTime) -> Result<Contents> {
        let own = self.own.as_ref();
        let own = own.map(|(certificate, key)| Ok((read_pem(certificate)?, read_key(key)?)));
        Ok(Contents {
            authority: read_pem(&self.authority)?,
            own: own.transpose()?,
        })
    }
}

/// The texts in PEM format: the authorities, and the own certificate with its key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) authority: String,
    pub(crate) own: Option<(String, String)>,
}

impl Contents {
    fn load(&self, files: &Files) -> Result<Loaded> {
        let provider = Arc::new(provider());
        let of_authority = |reason| Error::certificate(&files.authority, reason);

        // Build the verifiers from the authorities.
        let authorities = certificates(&self.authority).map_err(of_authority)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            let added = roots.add(authority.clone());
            added.map_err(|error| of_authority(error.to_string()))?;
        }
        let roots = Arc::new(roots);
        let names =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider.clone())
                .build()
                .map_err(|error| of_authority(error.to_string()))?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            // A client without a certificate may identify itself by a token.
            .allow_unauthenticated()
            .build()
            .map_err(|error| of_authority(error.to_string()))?;

        // Check the own certificate as other parties will.
        let own = self.own(files)?;
        let trust = Trust {
            authorities: &authorities,
            servers: &names,
            clients: clients.as_ref(),
            provider: &provider,
        };
        let verified = own.as_ref().zip(files.certificate()).map(|(own, path)| {
            let verified = Chain::verify(&own.chain, &trust, &files.roles);
            verified.map_err(|reason| Error::certificate(path, reason))
        });
        let verified = verified.transpose()?;

        // Configure both sides. Without a certificate, this process can only be a client.
        // The custom verifier is the standard one, but accepts nodes and gateways under any name.
        let servers = Arc::new(ServerVerifier {
            names,
            roles: files.roles.clone(),
        });
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| of_authority(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(servers);
        let (mut client, server) = match own {
            None => (client.with_no_client_auth(), None),
            Some(Own { chain, key, .. }) => {
                let path = files.certificate().unwrap_or(&files.authority);
                let wrong = |error| Error::certificate(path, format!("{error}"));
                let server = server(
                    provider,
                    Arc::clone(&clients),
                    chain.clone(),
                    key.clone_key(),
                );
                let client = client.with_client_auth_cert(chain, key).map_err(wrong)?;
                (client, Some(server.map_err(wrong)?))
            }
        };

        client.alpn_protocols = vec![HTTP2.to_vec()];
        let over = |alpn: &[u8]| {
            let mut server = server.clone()?;
            server.alpn_protocols = vec![alpn.to_vec()];
            Some(Arc::new(server))
        };

        Ok(Loaded {
            http2: over(HTTP2),
            http1: over(HTTP1),
            client: Arc::new(client),
            clients,
            own: verified,
        })
    }

    fn own(&self, files: &Files) -> Result<Option<Own>> {
        let (Some((certificate, key)), Some((path, key_path))) = (&self.own, &files.own) else {
            return Ok(None);
        };
        let chain = certificates(certificate).map_err(|reason| Error::certificate(path, reason))?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| Error::certificate(key_path, "has no private key in PEM format"))?;
        Ok(Some(Own { chain, key }))
    }
}

struct Own {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// Returns the certificates of a file; at least one.
fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.map_err(|error| error.to_string())?;
    if all.is_empty() {
        return Err(NO_CERTIFICATE.to_owned());
    }
    Ok(all)
}

/// rustls advises against ring because it lacks post-quantum key exchange. The alternative takes
/// minutes to compile, and needs more tools.
#[allow(deprecated)]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn server(
    provider: Arc<CryptoProvider>,
    clients: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)?;
    server.session_storage = ServerSessionMemoryCache::new(SESSIONS_MAX);
    Ok(server)
}

const LOOK_EVERY: Duration = Duration::from_secs(1);
const SESSIONS_MAX: usize = 4_096;
const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";
