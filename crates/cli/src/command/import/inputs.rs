//! The files of one import, which are read one after another until one fails.

use std::path::Path;
use std::slice;

use super::input::{History, Input};
use crate::args::ImportArgs;
use crate::error::{Error, Result};

const EARLIER_READ: &str = "the files before it are read; correct it, and retry the command";

pub(super) struct Inputs<'a> {
    keyspace: &'a str,
    current: Input,
    /// Whether the caller has been given the current input.
    is_given: bool,
    rest: slice::Iter<'a, &'a Path>,
}

impl<'a> Inputs<'a> {
    /// Opens the first file, so that wrong options are named before any node is asked.
    pub(super) async fn open(
        paths: &'a [&'a Path],
        keyspace: &'a str,
        args: &ImportArgs,
    ) -> Result<Self> {
        let mut rest = paths.iter();
        let first = rest.next().map_or(Path::new("-"), |path| path);
        Ok(Self {
            keyspace,
            current: Input::open(first, keyspace, &mut History::new(args)).await?,
            is_given: false,
            rest,
        })
    }

    /// Returns the next input. The one before it must have been read to its end.
    pub(super) async fn next(&mut self) -> Option<&mut Input> {
        if std::mem::replace(&mut self.is_given, true) {
            let path = self
                .rest
                .next()
                .filter(|_| self.current.failure.is_none())?;
            match Input::open(path, self.keyspace, &mut self.current.history).await {
                Ok(input) => self.current = input,
                Err(error) => {
                    self.current.failure = Some(error.with_hint(EARLIER_READ));
                    return None;
                }
            }
        }
        Some(&mut self.current)
    }

    /// Prints the last warnings. Returns the number of duplicates, and why reading has ended early.
    pub(super) fn finish(self) -> (u64, Option<Error>) {
        let duplicates = self.current.history.duplicates;
        duplicates.summarize();
        (duplicates.count, self.current.failure)
    }
}
