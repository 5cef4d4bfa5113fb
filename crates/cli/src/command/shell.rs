//! `dynamokv completions` and `dynamokv man`: generate shell completions and manual pages from the
//! definition of the command line.

use std::path::Path;

use clap_complete::Shell;

use super::printed;
use crate::command_line;
use crate::error::{Error, Result};
use crate::output::Screen;

pub(super) fn completions(shell: Shell, screen: &Screen) -> Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command_line(), "dynamokv", &mut script);
    printed(screen.write(&script))
}

pub(super) fn manual(directory: &Path, screen: &Screen) -> Result<()> {
    let failed = || Error::io(directory.display());
    std::fs::create_dir_all(directory).map_err(failed())?;
    clap_mangen::generate_to(command_line(), directory).map_err(failed())?;
    let message = format!("manual pages written to {}\n", directory.display());
    printed(screen.write(message.as_bytes()))
}
