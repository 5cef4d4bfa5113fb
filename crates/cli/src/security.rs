//! The command-line options by which a command identifies itself to a cluster: its secret, a
//! certificate or an access token. Also keeps credentials out of arguments and error messages.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use dynamokv_client::{ClientSecurity, ClientSettings, TlsMode, Token};
use dynamokv_security::{Grant, Identity, Role, Secrets};

use crate::error::{Error, Result};

/// Sets the options for the connection apart from a command's own in its help.
pub(crate) const CONNECTION_HEADING: &str = "Connection options";

/// How this program identifies itself.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SecurityArgs {
    #[command(flatten)]
    secret: SecretArgs,
    /// Your client certificate, NAME.crt. By default, NAME.key and ca.crt are read from the same
    /// directory
    #[arg(long, env = "DYNAMOKV_TLS_CERT", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate, if it is not NAME.key
    #[arg(long, env = "DYNAMOKV_TLS_KEY", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Certificate of the certificate authority (CA), if it is not the ca.crt next to --tls-cert
    #[arg(long, env = "DYNAMOKV_TLS_CA", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Whether TLS is used once a secret or certificates are given: `off`, `optional` or `required`
    #[arg(long, env = "DYNAMOKV_TLS", help_heading = CONNECTION_HEADING, value_name = "MODE")]
    tls: Option<TlsMode>,
    /// File that contains your access token. The environment variable and the profile may hold the
    /// access token itself
    #[arg(
        long,
        env = "DYNAMOKV_TOKEN",
        help_heading = CONNECTION_HEADING,
        hide_env_values = true,
        value_name = "FILE"
    )]
    token: Option<Hidden>,
}

/// Where the secret of the cluster is.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SecretArgs {
    /// File with the secret of the cluster, which gives every role. DYNAMOKV_SECRET may hold the
    /// secret itself
    #[arg(long, env = "DYNAMOKV_SECRET_FILE", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Only for the variable, since an argument is refused.
    #[arg(long, env = "DYNAMOKV_SECRET", hide = true, hide_env_values = true)]
    secret: Option<Hidden>,
}

impl SecretArgs {
    /// Returns the secrets, if any are given. A file that is named wins over the variable.
    pub(crate) fn secrets(&self) -> Option<Secrets> {
        let given = self.secret.clone();
        let given = given.map(|Hidden(text)| Secrets::Given(vec![text.into()]));
        self.secret_file.clone().map(Secrets::File).or(given)
    }
}

/// Text that may be secret.
#[derive(Clone)]
struct Hidden(String);

impl From<String> for Hidden {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hidden")
    }
}

impl SecurityArgs {
    /// Reads the certificates and the token.
    pub(crate) fn load(&self) -> Result<ClientSecurity> {
        if self.tls_key.is_some() && self.tls_cert.is_none() {
            return Err(Error::Usage("--tls-key needs --tls-cert".to_owned()));
        }
        let wrong = |error: dynamokv_security::Error| Error::Usage(error.to_string());
        let token = self.token.as_ref().map(|Hidden(text)| Token::load(text));
        let token = token.transpose().map_err(wrong)?;

        // A certificate takes the place of a secret, as on a node. So does a token with its CA.
        let has_other = self.tls_cert.is_some() || self.tls_ca.is_some() && token.is_some();
        if let Some(secrets) = self.secret.secrets().filter(|_| !has_other) {
            let credentials = admin().and_then(|admin| secrets.credentials(admin, Vec::new()));
            let credentials = Arc::new(credentials.map_err(wrong)?);
            let security = ClientSecurity::tls(credentials, self.tls.unwrap_or_default());
            return Ok(token.into_iter().fold(security, ClientSecurity::with_token));
        }

        let settings = ClientSettings {
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            authority: self.tls_ca.clone(),
            mode: self.tls,
            token,
        };
        settings.load().map_err(wrong)
    }
}

/// Returns the identity of an operator with all rights.
pub(crate) fn admin() -> dynamokv_security::Result<Identity> {
    let grants = [Role::Write, Role::Operate].map(|role| Grant::new(role, None, b""));
    let grants: Result<Vec<_>, _> = grants.into_iter().collect();
    Identity::new("admin", grants?)
}

/// Shortens a URL that an error quotes to its scheme, if it may have a password.
pub(crate) fn without_passwords(mut error: clap::Error) -> clap::Error {
    for kind in [
        ContextKind::InvalidArg,
        ContextKind::InvalidValue,
        ContextKind::InvalidSubcommand,
    ] {
        if let Some(ContextValue::String(word)) = error.get(kind)
            && let Some((scheme, rest)) = word.split_once("://")
            && (rest.contains(['@', '?']) || scheme.starts_with("redis"))
        {
            error.insert(kind, ContextValue::String(format!("{scheme}://...")));
        }
    }
    error
}

/// Refuses a token or a secret among the arguments, which other users of the machine can see.
pub(crate) fn refuse_visible_credential(matches: &ArgMatches) -> Result<()> {
    let argument = |id| {
        let Hidden(text) = matches.try_get_one(id).ok()??;
        (matches.value_source(id) == Some(ValueSource::CommandLine)).then_some(text)
    };

    let reason = if argument("token").is_some_and(|text| text.starts_with(Token::PREFIX)) {
        "--token takes a file name; other users of this machine can see arguments, so this access \
         token should be revoked"
    } else if argument("secret").is_some() {
        "other users of this machine can see arguments: use --secret-file or DYNAMOKV_SECRET, and \
         change this secret"
    } else {
        return Ok(());
    };
    Err(Error::Usage(reason.to_owned()))
}
