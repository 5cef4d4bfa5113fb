//! Options of commands for certificates and roles.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use dynamokv_security::{Grant, Role};
use rustls::pki_types::ServerName;

use super::time::time;
use crate::error::{Error, Result};
use crate::node::Connect;
use crate::output::note;

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Creates a certificate authority (CA), and the certificate `admin` for the operator
    Create(CreateArgs),
    /// Issues certificates for nodes
    Node(NodeCertsArgs),
    /// Issues a certificate for a client or gateway
    Client(ClientCertArgs),
    /// Renews certificates with the hosts, roles and keyspaces that they have
    ///
    /// Each gets a new private key. The old certificate stays valid until it expires or is denied,
    /// and `dynamokv certs list` still shows it.
    Renew(RenewArgs),
    /// Lists the certificates in the CA's directory, with their serial numbers
    List(Directory),
    /// Shows the certificate that each node uses, and when it expires
    Show(Connect),
    /// Revokes a certificate on all nodes and gateways, even for open connections
    Deny(SerialArgs),
    /// Accepts a denied certificate again
    Allow(SerialArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SerialArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    #[command(flatten)]
    pub(crate) directory: Directory,
    /// Serial number, as `dynamokv certs list` or `openssl x509 -serial` prints it
    pub(crate) serial: String,
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    pub(crate) directory: Directory,
    /// How long the CA is valid
    #[arg(long, value_name = "TIME", default_value = "3650d", value_parser = time)]
    pub(crate) expires: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct NodeCertsArgs {
    /// Name of each node: letters, digits, `.`, `_` and `-`
    #[arg(required = true)]
    pub(crate) names: Vec<String>,
    /// Host name or IP address at which programs such as curl reach the nodes; can be given more
    /// than once. Nodes, commands and the Rust client need none [default: the hosts of the
    /// certificate that is replaced]
    #[arg(long = "host", value_name = "HOST", value_parser = host)]
    pub(crate) hosts: Vec<String>,
    #[command(flatten)]
    pub(crate) directory: Directory,
    /// How long the certificates are valid
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = time)]
    pub(crate) expires: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct ClientCertArgs {
    /// Name of the client: letters, digits, `.`, `_` and `-`
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) roles: Roles,
    /// For the role `gateway`: a host name or IP address at which programs reach the gateway
    #[arg(long = "host", value_name = "HOST", value_parser = host)]
    pub(crate) hosts: Vec<String>,
    #[command(flatten)]
    pub(crate) directory: Directory,
    /// How long the certificate is valid
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = time)]
    pub(crate) expires: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// Name of each node, gateway or client, such as `admin`
    #[arg(required = true)]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) directory: Directory,
    /// How long the certificates are valid [default: as long as each was issued for]
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(crate) expires: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct Directory {
    /// Directory of the certificate authority (CA) and its certificates
    #[arg(long = "dir", value_name = "DIRECTORY", default_value = "certs")]
    pub(crate) path: PathBuf,
}

/// What an identity may do.
#[derive(Debug, Args)]
pub(crate) struct Roles {
    /// Role of the client: `read`, `write` (includes `read`), `maintain`, `operate` (includes
    /// `maintain`, and can create access tokens for all keys), `gateway` or `node`
    #[arg(long = "role", value_name = "ROLE", required = true)]
    roles: Vec<Role>,
    /// Limit `read` and `write` to this keyspace; can be given more than once
    #[arg(long = "keyspace", value_name = "KEYSPACE")]
    pub(crate) keyspaces: Vec<String>,
    /// Limit `read` and `write` to keys with this prefix
    #[arg(
        long,
        value_name = "PREFIX",
        requires = "keyspaces",
        default_value = ""
    )]
    prefix: String,
}

impl Roles {
    /// Returns the grants, and warns of a keyspace that does not limit them.
    pub(crate) fn grants(&self) -> Result<Vec<Grant>> {
        let is_for_keys = |role: &Role| matches!(role, Role::Read | Role::Write);
        if !self.keyspaces.is_empty() && !self.roles.iter().any(is_for_keys) {
            let reason = "--keyspace: only the roles `read` and `write` can be limited";
            return Err(Error::Usage(reason.to_owned()));
        }

        if self.keyspaces.is_empty() {
            let variable = std::env::var_os("DYNAMOKV_KEYSPACE").unwrap_or_default();
            if !variable.is_empty() && self.roles.iter().any(is_for_keys) {
                note("warning: DYNAMOKV_KEYSPACE does not limit the roles; --keyspace does");
            }
        } else if let Some(role) = self.roles.iter().find(|role| !is_for_keys(role)) {
            note(&format!(
                "warning: --keyspace does not limit the role `{}`",
                role.name()
            ));
        }

        let mut grants = Vec::new();
        for role in &self.roles {
            if is_for_keys(role) && !self.keyspaces.is_empty() {
                for keyspace in &self.keyspaces {
                    grants.push(Grant::new(*role, Some(keyspace), self.prefix.as_bytes()));
                }
            } else {
                grants.push(Grant::new(*role, None, b""));
            }
        }
        let grants: Result<_, _> = grants.into_iter().collect();
        grants.map_err(|error| Error::Usage(error.to_string()))
    }
}

/// Accepts what a TLS client can compare with the name or address that it connects to.
fn host(text: &str) -> Result<String, &'static str> {
    match ServerName::try_from(text.strip_prefix("*.").unwrap_or(text)) {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err("must be one host name or IP address, without brackets or a port"),
    }
}
