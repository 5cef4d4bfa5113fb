//! The setting that says whether connections use TLS: never, where the other side can, or always.

use std::str::FromStr;

use crate::{Error, Result};

/// Whether connections use TLS. `Optional` is the step between the other two, while the parties
/// change one by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(
    feature = "settings",
    derive(schemars::JsonSchema, serde::Deserialize, serde::Serialize),
    serde(rename_all = "kebab-case")
)]
pub enum TlsMode {
    /// No TLS.
    Off,
    /// TLS with each party that supports it.
    Optional,
    /// TLS only.
    #[default]
    Required,
}

impl FromStr for TlsMode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "off" => Ok(Self::Off),
            "optional" => Ok(Self::Optional),
            "required" => Ok(Self::Required),
            _ => Err(Error::text(text, "must be `off`, `optional` or `required`")),
        }
    }
}
