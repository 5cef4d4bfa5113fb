//! The security settings that nodes and gateways have in common. They are checked here, and turned
//! into a `Guard` for the process's own ports and a `ClientSecurity` for its calls to nodes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::chain::Purpose;
use crate::exposure::is_local;
use crate::{
    CertificateRole, ClientSecurity, Credentials, Error, Files, Grant, Guard, Identity, Role,
    Secret, Secrets, TlsMode,
};

/// The name of a wrong setting, and what is wrong with it.
type Invalid = (&'static str, String);

/// The secret or the paths, the modes and the ports, as a program's settings have them.
#[derive(Debug, Clone, Default)]
pub struct SecuritySettings {
    /// The secrets of the cluster.
    pub secret: Vec<Secret>,
    /// A file that has them instead.
    pub secret_file: Option<PathBuf>,
    /// The own certificate. It takes the place of a secret; without either there is no TLS.
    pub certificate: Option<PathBuf>,
    /// Its key, if it has another name.
    pub key: Option<PathBuf>,
    /// The trusted authorities, if they have another name.
    pub authority: Option<PathBuf>,
    /// TLS with nodes; required by default if there is a secret or a certificate.
    pub nodes: Option<TlsMode>,
    /// TLS with clients; required by default if there is a secret or a certificate.
    pub clients: Option<TlsMode>,
    /// Roles of certificates that state none.
    pub roles: Vec<String>,
    /// Whether ports without TLS may be open to other machines.
    pub insecure: bool,
    /// The ports of the program: the name of each setting, and its address.
    pub ports: Vec<(&'static str, String)>,
    /// Further names of the program, for the certificate that it issues from a secret.
    pub hosts: Vec<String>,
}

impl SecuritySettings {
    /// Returns whether there is a secret or a certificate.
    pub fn has_tls(&self) -> bool {
        self.certificate.is_some() || self.secrets().is_some()
    }

    /// Checks the settings without reading files.
    ///
    /// # Errors
    /// The name of the wrong setting, and what is wrong with it.
    pub fn check(&self) -> Result<(), Invalid> {
        self.parse_roles()?;
        if self.secret_file.is_some() && !self.secret.is_empty() {
            return Err(("secret", "and `secret-file` are both set: keep one".into()));
        }
        if self.certificate.is_some() {
            return Ok(());
        }

        let of_certificate = [
            ("tls-key", self.key.is_some()),
            ("tls-ca", self.authority.is_some()),
            ("tls-roles", !self.roles.is_empty()),
        ];
        if let Some((key, _)) = of_certificate.into_iter().find(|(_, is_set)| *is_set) {
            return Err((key, "needs a certificate: set `tls-cert` too".to_owned()));
        }

        let modes = [("tls-nodes", self.nodes), ("tls-clients", self.clients)];
        let is_on = |mode: Option<TlsMode>| mode.is_some_and(|mode| mode != TlsMode::Off);
        match (self.secrets(), modes.iter().find(|(_, mode)| is_on(*mode))) {
            (None, Some((key, _))) => Err((key, "needs `secret` or `tls-cert`".to_owned())),
            // A secret turns TLS on, and `insecure` says that it is off. A guess could do harm
            // either way: the node would stay open, or the others would refuse it.
            (Some(_), None) if self.insecure => Err(("insecure", SECRET_AND_INSECURE.to_owned())),
            (Some(given @ Secrets::Given(_)), _) => given.read().map(drop).map_err(of("secret")),
            _ => Ok(()),
        }
    }

    /// Reads the files. Returns the rules for the own ports, and how to connect to nodes.
    ///
    /// # Errors
    /// As for [`check`](Self::check); a port that would be open to other machines by accident; or
    /// the file that cannot be used.
    pub fn load(&self) -> Result<(Guard, ClientSecurity), Invalid> {
        self.load_for(Role::Node, Purpose::default())
    }

    /// Like [`load`](Self::load), for a program that sends requests to nodes in a role. A later
    /// certificate that loses the role, or a key usage that the modes need, is not used.
    ///
    /// # Errors
    /// As for [`load`](Self::load), and if the certificate does not have the role.
    pub fn load_as(&self, role: Role) -> Result<(Guard, ClientSecurity), Invalid> {
        // The certificate is needed as a client's if TLS with nodes is on, and as a server's if
        // clients or other nodes call this process with TLS.
        let [calls, has_clients] =
            [self.nodes, self.clients].map(|mode| mode != Some(TlsMode::Off));
        let purpose = Purpose {
            role: calls.then_some(role),
            serves: has_clients || (calls && role == Role::Node),
            calls,
        };
        let (guard, security) = self.load_for(role, purpose)?;
        let Some(credentials) = security.credentials() else {
            return Ok((guard, security));
        };

        let identity = credentials.identity();
        if identity.as_ref().is_some_and(|own| own.has(role)) {
            return Ok((guard, security));
        }
        let stated = identity.map_or_else(|| "no role".to_owned(), |own| format!("`{own}`"));
        let role = role.name();
        let reason = format!("must state the role `{role}`, but the certificate states {stated}");
        Err(("tls-cert", reason))
    }

    fn load_for(&self, role: Role, purpose: Purpose) -> Result<(Guard, ClientSecurity), Invalid> {
        self.check()?;
        let credentials = if let Some(certificate) = &self.certificate {
            let files =
                Files::with_certificate(certificate, self.key.clone(), self.authority.clone());
            let files = files.with_roles(self.parse_roles()?);
            Credentials::load_for(files, purpose).map_err(of("tls-cert"))?
        } else if let Some(secrets) = self.secrets() {
            let key = match secrets {
                Secrets::Given(_) => "secret",
                Secrets::File(_) => "secret-file",
            };
            let issue = |identity| secrets.credentials(identity, self.host_names());
            self.identity(role).and_then(issue).map_err(of(key))?
        } else {
            self.refuse_open_ports(role)?;
            return Ok((Guard::default(), ClientSecurity::default()));
        };

        let credentials = Arc::new(credentials);
        let nodes = self.nodes.unwrap_or_default();
        let guard = Guard {
            credentials: Some(Arc::clone(&credentials)),
            nodes,
            clients: self.clients.unwrap_or_default(),
            ..Guard::default()
        };
        Ok((guard, ClientSecurity::tls(credentials, nodes)))
    }

    /// Checks the ports of a program in this role, without reading files.
    ///
    /// # Errors
    /// A port beyond this machine has no TLS, and the settings do not say that this is meant.
    pub fn refuse_open_ports(&self, role: Role) -> Result<(), Invalid> {
        let is_off = |mode| mode == Some(TlsMode::Off);
        let is_meant = is_off(self.clients) && (role != Role::Node || is_off(self.nodes));
        let open = self.ports.iter().find(|(_, address)| !is_local(address));

        match open.filter(|_| !self.has_tls() && !self.insecure && !is_meant) {
            Some((key, address)) => Err((key, format!("is {address}, {OPEN_PORT}"))),
            None => Ok(()),
        }
    }

    fn secrets(&self) -> Option<Secrets> {
        let given = (!self.secret.is_empty()).then(|| Secrets::Given(self.secret.clone()));
        given.or(self.secret_file.clone().map(Secrets::File))
    }

    /// Returns what a holder of the secret calls itself. A gateway needs a role for keys only to
    /// serve callers without an identity.
    fn identity(&self, role: Role) -> crate::Result<Identity> {
        let mut grants = vec![Grant::new(role, None, b"")?];
        if role == Role::Gateway && self.clients.unwrap_or_default() != TlsMode::Required {
            grants.push(Grant::new(Role::Write, None, b"")?);
        }
        Identity::new(role.name(), grants)
    }

    /// Returns the names and addresses by which clients may know this program.
    fn host_names(&self) -> Vec<String> {
        let of_ports =
            self.ports
                .iter()
                .filter_map(|(_, address)| match address.parse::<SocketAddr>() {
                    Ok(address) if address.ip().is_unspecified() => None,
                    Ok(address) => Some(address.ip().to_string()),
                    Err(_) => Some(address.rsplit_once(':')?.0.to_owned()),
                });

        let mut hosts = Vec::from(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
        hosts.extend(of_ports.chain(self.hosts.iter().cloned()));
        hosts.retain(|host| !host.is_empty() && host.is_ascii());
        hosts.sort();
        hosts.dedup();
        hosts
    }

    fn parse_roles(&self) -> Result<Vec<CertificateRole>, Invalid> {
        let roles = self
            .roles
            .iter()
            .map(|role| role.parse::<CertificateRole>());
        let roles: Result<_, Error> = roles.collect();
        roles.map_err(|error| ("tls-roles", format!("is invalid: {error}")))
    }
}

/// Returns a function that blames an error on the setting `key`.
fn of(key: &'static str) -> impl Fn(Error) -> Invalid {
    move |error| (key, format!("cannot be used: {error}"))
}

const OPEN_PORT: &str = "where other machines could read and change all data without a credential. \
    To secure a new cluster, give all nodes and gateways the same `secret` or `secret-file`, made \
    by `dynamokv secret create`. To stay open, as a running cluster without TLS must at first, add \
    the line `insecure = true`, or the flag --insecure";
const SECRET_AND_INSECURE: &str = "contradicts the secret: remove it, or set `tls-nodes` and \
    `tls-clients` to `optional` while a running cluster changes to the secret";
