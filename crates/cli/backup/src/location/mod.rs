//! Where backups are kept: a directory, or a path in a bucket.

mod directory;
#[cfg(feature = "s3")]
mod s3;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;

use self::directory::Directory;
use crate::{Error, Result};

/// A directory of files that are written and read as a whole. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Location(Kind);

#[derive(Debug, Clone)]
enum Kind {
    Directory(Directory),
    #[cfg(feature = "s3")]
    S3(s3::Path),
}

/// The entries of a location, without the contents of its subdirectories.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The names of the files, with their sizes in bytes.
    pub(crate) files: BTreeMap<String, u64>,
    pub(crate) directories: BTreeSet<String>,
}

/// Evaluates an expression for the store of either kind.
macro_rules! with_store {
    ($location:expr, $store:ident => $work:expr) => {
        match &$location.0 {
            Kind::Directory($store) => $work,
            #[cfg(feature = "s3")]
            Kind::S3($store) => $work,
        }
    };
}

impl Location {
    /// Opens a directory, which need not exist, or `s3://BUCKET/PATH` with the `AWS_` variables of
    /// the environment. Reads nothing yet.
    ///
    /// # Errors
    /// [`Error::Location`]
    pub fn open(text: &str) -> Result<Self> {
        let kind = match text.split_once("://") {
            None if text.is_empty() => Err("name a directory, or s3://BUCKET/PATH".to_owned()),
            None if text.to_ascii_lowercase().starts_with("s3:") => {
                Err("a bucket is named as s3://BUCKET/PATH".to_owned())
            }
            None if text.starts_with('~') => {
                Err("the shell has not replaced `~`; name the whole path".to_owned())
            }
            None => Ok(Kind::Directory(Directory::new(text))),
            #[cfg(feature = "s3")]
            Some(("s3", path)) => s3::Path::open(path).map(Kind::S3),
            #[cfg(not(feature = "s3"))]
            Some(("s3", _)) => Err("this program was built without the feature `s3`".to_owned()),
            Some(_) => Err("only directories and s3://BUCKET/PATH are supported".to_owned()),
        };
        kind.map(Self).map_err(|reason| Error::Location {
            location: text.to_owned(),
            reason,
        })
    }

    /// Calls `report` with a line for the operator, at most every 20 s, while this location or a
    /// clone waits for an S3 server that fails or hangs. A directory never calls it.
    #[must_use]
    pub fn on_wait(self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        match &self.0 {
            Kind::Directory(_) => drop(report),
            #[cfg(feature = "s3")]
            Kind::S3(path) => path.on_wait(report),
        }
        self
    }

    pub(crate) fn child(&self, name: &str) -> Self {
        match &self.0 {
            Kind::Directory(directory) => Self(Kind::Directory(directory.child(name))),
            #[cfg(feature = "s3")]
            Kind::S3(path) => Self(Kind::S3(path.child(name))),
        }
    }

    /// Returns the parent location, and the name of this one there.
    pub(crate) fn parent(&self) -> Option<(Self, String)> {
        let (kind, name) = match &self.0 {
            Kind::Directory(directory) => directory
                .parent()
                .map(|(up, name)| (Kind::Directory(up), name)),
            #[cfg(feature = "s3")]
            Kind::S3(path) => path.parent().map(|(up, name)| (Kind::S3(up), name)),
        }?;
        Some((Self(kind), name))
    }

    /// Returns `None` if there is no such file.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let file = self.child(name);
        with_store!(file, store => store.get().await).map_err(|reason| file.failed(reason))
    }

    /// Writes a file. It is durable on return, and has all of its bytes whenever it exists.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let file = self.child(name);
        with_store!(file, store => store.put(bytes).await).map_err(|reason| file.failed(reason))
    }

    /// Deletes files if they exist, and then this directory if it is empty.
    pub(crate) async fn delete(&self, names: Vec<String>) -> Result<()> {
        with_store!(self, store => store.delete(names).await).map_err(|reason| self.failed(reason))
    }

    /// Lists the entries. A location that does not exist is empty.
    pub(crate) async fn list(&self) -> Result<Listing> {
        with_store!(self, store => store.list().await).map_err(|reason| self.failed(reason))
    }

    fn failed(&self, reason: String) -> Error {
        let path = self.to_string();
        Error::Access { path, reason }
    }

    pub(crate) fn damaged(&self, name: &str, reason: impl Into<String>) -> Error {
        Error::Damaged {
            path: self.child(name).to_string(),
            reason: reason.into(),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        with_store!(self, store => store.fmt(f))
    }
}
