//! Options for certificates and tokens.

use std::fmt;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use dynamokv_client::{ClientSecurity, ClientSettings, TlsMode, Token};

use crate::error::{Error, Result};

/// Sets the options for the connection apart from a command's own in its help.
pub(crate) const CONNECTION_HEADING: &str = "Connection options";

/// How this program identifies itself.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SecurityArgs {
    /// Your client certificate, NAME.crt. By default, NAME.key and ca.crt are read from the same
    /// folder
    #[arg(long, env = "DYNAMOKV_TLS_CERT", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate, if it is not NAME.key
    #[arg(long, env = "DYNAMOKV_TLS_KEY", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Certificate of the certificate authority (CA), if it is not the ca.crt next to --tls-cert
    #[arg(long, env = "DYNAMOKV_TLS_CA", help_heading = CONNECTION_HEADING, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Whether TLS is used once certificates are given: `off`, `optional` or `required`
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
    token: Option<Secret>,
}

/// Text that may be secret.
#[derive(Clone)]
struct Secret(String);

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl SecurityArgs {
    /// Reads the certificates and the token.
    pub(crate) fn load(&self) -> Result<ClientSecurity> {
        if self.tls_key.is_some() && self.tls_cert.is_none() {
            return Err(Error::Usage("--tls-key needs --tls-cert".to_owned()));
        }
        let wrong = |error: dynamokv_security::Error| Error::Usage(error.to_string());
        let token = self.token.as_ref().map(|Secret(text)| Token::load(text));
        let settings = ClientSettings {
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            authority: self.tls_ca.clone(),
            mode: self.tls,
            token: token.transpose().map_err(wrong)?,
        };
        settings.load().map_err(wrong)
    }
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

/// Refuses a token among the arguments, which other users of the machine can see.
pub(crate) fn refuse_visible_token(matches: &ArgMatches) -> Result<()> {
    let given = matches.try_get_one::<Secret>("token").ok().flatten();
    let is_argument = || matches.value_source("token") == Some(ValueSource::CommandLine);
    match given {
        Some(Secret(text)) if text.starts_with(Token::PREFIX) && is_argument() => {
            Err(Error::Usage(
                "--token takes a file name; other users of this machine can see arguments, so \
                 this access token should be revoked"
                    .to_owned(),
            ))
        }
        _ => Ok(()),
    }
}
