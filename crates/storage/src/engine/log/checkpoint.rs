//! Checkpoints of a running log: a new directory with hard links to its complete *segments*, the
//! files of the log that no longer change, and to their index files.

use std::fs;
use std::io;
use std::path::Path;

use super::Core;
use super::disk::{self, Directory};
use super::files::Files;
use super::position::Position;
use super::record;
use super::segment;
use super::step::{Encoding, Step};
use crate::engine::directory::private_directory;
use crate::{Error, Result};

impl Core {
    /// Implements [`Engine::checkpoint`](crate::Engine::checkpoint).
    pub(super) fn checkpoint(&self, path: &Path) -> Result<()> {
        if path.symlink_metadata().is_ok() {
            return Err(Error::CheckpointExists { path: path.into() });
        }
        // This lock of the background work keeps compaction from deleting segments.
        let _upkeep = self.upkeep.lock();
        // Complete the newest segment, so that all writes so far are in files that can be linked.
        self.seal()?;
        let head = self.head.lock();
        let oldest = head.oldest;
        let next = head.first_unindexed();
        drop(head);
        self.link(path, oldest, next).map_err(|error| {
            // An incomplete copy is of no use.
            let _ = fs::remove_dir_all(path);
            Error::Checkpoint {
                path: path.into(),
                reason: error.to_string().into(),
            }
        })
    }

    /// Creates the directory with links to the segments before `next`, and a new segment `next` to
    /// which the copy can write.
    fn link(&self, path: &Path, oldest: u32, next: u32) -> io::Result<()> {
        private_directory().create(path)?;
        let segments = self.index.read().view.segments.clone();
        let files = &self.descriptors.files;
        for (number, _) in segments.range(..next) {
            for name in [segment::log_name(*number), segment::index_name(*number)] {
                let linked = files.link(&name, path);
                linked.map_err(|error| io::Error::other(format!("{name}: {error}")))?;
            }
        }

        // The new segment begins with a mark: a record which says that all before it is synced.
        let start = Position {
            segment: next,
            offset: 0,
        };
        let mut records = Vec::new();
        let mark = Step::Mark {
            synced: start,
            oldest,
        };
        record::write(&mut records, start, [mark].into_iter(), Encoding::Long);

        // Make it durable, with the directory and the directory's own name.
        let copy = Directory::open(path)?;
        let file = copy.create(&segment::log_name(next))?;
        file.write_at(&records, 0)?;
        file.sync()?;
        copy.sync()?;
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        disk::sync_directory(parent.unwrap_or(Path::new(".")))
    }
}
