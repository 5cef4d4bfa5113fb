//! The certificates and the token of a client, from flags or environment variables.

use std::path::PathBuf;
use std::sync::Arc;

use crate::chain::Purpose;
use crate::{ClientSecurity, Credentials, Error, Files, Result, TlsMode, Token};

/// Paths, mode and token as the settings of a client have them. By default there is neither TLS nor
/// an identity.
#[derive(Debug, Clone, Default)]
pub struct ClientSettings {
    /// The own certificate.
    pub certificate: Option<PathBuf>,
    /// Its key, if it has another name.
    pub key: Option<PathBuf>,
    /// The trusted authorities, if they have another name or there is no certificate.
    pub authority: Option<PathBuf>,
    /// Whether TLS is used. By default it is required if there is a certificate or an authority.
    pub mode: Option<TlsMode>,
    /// The token.
    pub token: Option<Token>,
}

impl ClientSettings {
    /// Reads the variables `DYNAMOKV_TLS_CERT`, `DYNAMOKV_TLS_KEY`, `DYNAMOKV_TLS_CA`,
    /// `DYNAMOKV_TLS` and `DYNAMOKV_TOKEN`, which the command line uses too.
    ///
    /// # Errors
    /// A mode or token that is invalid, or [`Error::File`] for the file of a token.
    pub fn from_env() -> Result<Self> {
        let text = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
        let path = |name| text(name).map(PathBuf::from);
        Ok(Self {
            certificate: path("DYNAMOKV_TLS_CERT"),
            key: path("DYNAMOKV_TLS_KEY"),
            authority: path("DYNAMOKV_TLS_CA"),
            mode: text("DYNAMOKV_TLS").map(|mode| mode.parse()).transpose()?,
            token: text("DYNAMOKV_TOKEN")
                .map(|token| Token::load(&token))
                .transpose()?,
        })
    }

    /// Reads the certificates.
    ///
    /// # Errors
    /// The file that cannot be used, or a mode that needs one.
    pub fn load(self) -> Result<ClientSecurity> {
        let files = match (self.certificate, self.authority) {
            (Some(certificate), authority) => {
                Some(Files::with_certificate(certificate, self.key, authority))
            }
            (None, Some(authority)) => Some(Files::trusting(authority)),
            (None, None) => None,
        };
        let security = match (files, self.mode.unwrap_or_default()) {
            (Some(files), mode) => {
                let purpose = Purpose {
                    calls: true,
                    ..Purpose::default()
                };
                ClientSecurity::tls(Arc::new(Credentials::load_for(files, purpose)?), mode)
            }
            (None, mode) if self.mode.is_some() && mode != TlsMode::Off => {
                let reason = "needs a certificate, or that of an authority";
                return Err(Error::text("tls", reason));
            }
            // Only an explicit `off` lets a token travel to other machines in plain text.
            (None, TlsMode::Off) => ClientSecurity::plain_text(),
            (None, _) => ClientSecurity::default(),
        };
        Ok(match self.token {
            Some(token) => security.with_token(token),
            None => security,
        })
    }
}
