//! The `dynamokv secret` commands: create the shared secret of a cluster, and print the certificate
//! of the authority that is derived from it.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

use dynamokv_security::Secret;
use dynamokv_security::durable::sync_name;

use super::printed;
use crate::args::SecretCommand;
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::security::SecretArgs;

pub(super) fn secret(command: &SecretCommand, screen: &Screen) -> Result<()> {
    match command {
        SecretCommand::Create { file } => create(file.as_deref(), screen),
        SecretCommand::Ca(args) => print_authorities(args, screen),
    }
}

fn create(file: Option<&Path>, screen: &Screen) -> Result<()> {
    let secret = Secret::create().map_err(|error| Error::Failed(error.to_string()))?;
    let line = format!("{}\n", secret.expose());
    let Some(path) = file else {
        return printed(screen.write(line.as_bytes()));
    };

    write_private(path, &line).map_err(|error| {
        Error::Failed(format!("{}: {error}", path.display()))
            .with_hint("name a file that does not exist yet, in a directory that you can write")
    })?;
    note(&format!(
        "created {}; whoever reads it has full access to the cluster",
        path.display()
    ));
    Ok(())
}

/// Writes a file that only its owner can read. It never replaces one, which may be the only copy of
/// a secret in use.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);

    let mut file = options.open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    sync_name(path)
}

fn print_authorities(args: &SecretArgs, screen: &Screen) -> Result<()> {
    let missing = "no secret is given: pass --secret-file, or set DYNAMOKV_SECRET";
    let secrets = args.secrets().ok_or(Error::Usage(missing.to_owned()))?;

    let authorities = secrets.authorities();
    let text = authorities.map_err(|error| Error::Usage(error.to_string()))?;
    printed(screen.write(text.as_bytes()))
}
