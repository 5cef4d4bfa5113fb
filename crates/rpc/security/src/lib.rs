#![doc = include_str!("../README.md")]

mod access;
mod audit;
#[cfg(feature = "authority")]
mod authority;
mod caller;
mod certificate;
mod chain;
mod channel;
mod client;
mod client_settings;
mod credentials;
#[doc(hidden)]
pub mod durable;
mod error;
mod exposure;
mod failures;
mod files;
mod guard;
mod identity;
#[cfg(feature = "authority")]
#[doc(hidden)]
pub mod issue_options;
#[doc(hidden)]
pub mod keep_alive;
mod mode;
mod presented;
mod refusals;
mod replay;
#[cfg(feature = "authority")]
mod secret;
mod server;
#[cfg(feature = "authority")]
mod settings;
mod token;
mod tokens;
mod verify;

pub use access::Access;
pub use audit::{audit, audit_command};
#[cfg(feature = "authority")]
pub use authority::{Authority, Issued, Lifetime};
pub use caller::Caller;
pub use certificate::{CertificateInfo, certificate_info};
pub use channel::ClientSecurity;
pub use client::{ClientStream, connect};
pub use client_settings::ClientSettings;
pub use credentials::{Credentials, Protocol};
pub use error::{Error, Result};
pub use files::{CertificateRole, Files};
pub use guard::{Attempts, Guard, Need};
pub use identity::{Grant, Identity, Role};
pub use mode::TlsMode;
#[cfg(feature = "authority")]
pub use secret::{Secret, Secrets};
pub use server::ServerStream;
#[cfg(feature = "authority")]
pub use settings::SecuritySettings;
pub use token::{Token, TokenHash, TokenRecord};
pub use tokens::{Tokens, serial_number};
