//! Writes the file of *rejects*: the rows or keys that an import could not write. The file is
//! created only when there is one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::NAMED_MAX;
use crate::args::ImportArgs;
use crate::command::export::create_private;
use crate::error::{Error, Result};
use crate::output::note;

/// The file of rejects of one input. Its `header`, such as that of CSV, precedes the first row.
pub(super) struct Rejects {
    path: PathBuf,
    header: Bytes,
    file: Option<File>,
    pub(super) count: u64,
}

impl Rejects {
    pub(super) fn new(
        args: &ImportArgs,
        input: Option<&Path>,
        ending: &str,
        header: Bytes,
    ) -> Self {
        // A pipe has no directory, and no name that means anything.
        let beside = input.filter(|path| path.is_file() && !path.starts_with("/dev"));
        let beside = beside.unwrap_or(Path::new("import"));
        let usual = beside.with_extension(format!("rejected.{ending}"));
        let path = args.rejects.clone().unwrap_or(usual);
        Self {
            path,
            header,
            file: None,
            count: 0,
        }
    }

    /// Checks that the file would replace none of those that the import reads or has written.
    pub(super) fn check_spares(&self, in_use: &BTreeSet<PathBuf>) -> Result<()> {
        if !self
            .path
            .canonicalize()
            .is_ok_and(|path| in_use.contains(&path))
        {
            return Ok(());
        }

        Err(Error::Usage(format!(
            "{}: rejected rows would replace this file, which the import uses already; rename it, \
             or import one file with another --rejects",
            self.path.display()
        )))
    }

    /// Returns the name of the file, if it was created.
    pub(super) fn file(&self) -> Option<String> {
        self.file.is_some().then(|| self.path.display().to_string())
    }

    /// Appends `text` to the file. `place` says in a warning where it comes from.
    pub(super) fn add(&mut self, place: &str, text: &[u8], cause: &str) -> Result<()> {
        self.count += 1;
        if self.count <= NAMED_MAX {
            note(&format!("warning: {place}: {cause}"));
        }

        let mut write = || {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(create_private(&self.path)?),
            };
            let end: &[u8] = if text.ends_with(b"\n") || text.ends_with(b"\r") {
                b""
            } else {
                b"\n"
            };
            file.write_all(&std::mem::take(&mut self.header))?;
            file.write_all(text)?;
            file.write_all(end)
        };
        write().map_err(|error| {
            Error::io(self.path.display())(error).with_hint("name another file with --rejects")
        })
    }
}
