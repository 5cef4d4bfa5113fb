//! Options of the commands for the secret of a cluster.

use std::path::PathBuf;

use clap::Subcommand;

use crate::security::SecretArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Creates a secret for a new cluster
    Create {
        /// Write it to this new file, which only you can read [default: standard output]
        file: Option<PathBuf>,
    },
    /// Prints the certificate that clients must trust, for their file ca.crt
    Ca(SecretArgs),
}
