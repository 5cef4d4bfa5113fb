//! The settings that nodes and gateways have in common.

use std::path::PathBuf;
use std::sync::Arc;

use crate::chain::Purpose;
use crate::{CertificateRole, ClientSecurity, Credentials, Error, Files, Guard, Role, TlsMode};

/// Paths, modes and roles as a program's settings have them.
#[derive(Debug, Clone, Default)]
pub struct SecuritySettings {
    /// The own certificate; without it there is no TLS.
    pub certificate: Option<PathBuf>,
    /// Its key, if it has another name.
    pub key: Option<PathBuf>,
    /// The trusted authorities, if they have another name.
    pub authority: Option<PathBuf>,
    /// TLS with nodes; required by default if there is a certificate.
    pub nodes: Option<TlsMode>,
    /// TLS with clients; required by default if there is a certificate.
    pub clients: Option<TlsMode>,
    /// Roles of certificates that state none.
    pub roles: Vec<String>,
}

impl SecuritySettings {
    /// Checks the settings without reading files.
    ///
    /// # Errors
    /// The name of the wrong setting, and what is wrong with it.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        self.parse_roles()?;
        if self.certificate.is_some() {
            return Ok(());
        }
        let on = |mode: Option<TlsMode>| mode.is_some_and(|mode| mode != TlsMode::Off);
        let set = [
            ("tls-key", self.key.is_some()),
            ("tls-ca", self.authority.is_some()),
            ("tls-nodes", on(self.nodes)),
            ("tls-clients", on(self.clients)),
            ("tls-roles", !self.roles.is_empty()),
        ];
        match set.into_iter().find(|(_, is_set)| *is_set) {
            Some((key, _)) => Err((key, "needs a certificate: set `tls-cert` too".to_owned())),
            None => Ok(()),
        }
    }

    fn parse_roles(&self) -> Result<Vec<CertificateRole>, (&'static str, String)> {
        let roles = self
            .roles
            .iter()
            .map(|role| role.parse::<CertificateRole>());
        let roles: Result<_, Error> = roles.collect();
        roles.map_err(|error| ("tls-roles", format!("is invalid: {error}")))
    }

    /// Reads the files. Returns the rules for the own ports, and how to connect to nodes.
    ///
    /// # Errors
    /// As for [`check`](Self::check), or the file that cannot be used.
    pub fn load(&self) -> Result<(Guard, ClientSecurity), (&'static str, String)> {
        self.load_for(Purpose::default())
    }

    fn load_for(
        &self,
        purpose: Purpose,
    ) -> Result<(Guard, ClientSecurity), (&'static str, String)> {
        self.check()?;
        let Some(certificate) = &self.certificate else {
            return Ok((Guard::default(), ClientSecurity::default()));
        };
        let files = Files::with_certificate(certificate, self.key.clone(), self.authority.clone());
        let credentials = Credentials::load_for(files.with_roles(self.parse_roles()?), purpose);
        let wrong = |error: Error| ("tls-cert", format!("cannot be used: {error}"));
        let credentials = Arc::new(credentials.map_err(wrong)?);
        let nodes = self.nodes.unwrap_or_default();
        let guard = Guard {
            credentials: Some(Arc::clone(&credentials)),
            nodes,
            clients: self.clients.unwrap_or_default(),
            ..Guard::default()
        };
        Ok((guard, ClientSecurity::tls(credentials, nodes)))
    }

    /// Like [`load`](Self::load), for a program that sends requests to nodes in a role. A later
    /// certificate that loses the role, or a key usage that the modes need, is not used.
    ///
    /// # Errors
    /// As for [`load`](Self::load), and if the certificate does not have the role.
    pub fn load_as(&self, role: Role) -> Result<(Guard, ClientSecurity), (&'static str, String)> {
        let [calls, has_clients] =
            [self.nodes, self.clients].map(|mode| mode != Some(TlsMode::Off));
        let (guard, security) = self.load_for(Purpose {
            role: calls.then_some(role),
            serves: has_clients || (calls && role == Role::Node),
            calls,
        })?;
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
}
