//! Checkpoints of a running log: links to its complete segments, which never change.

use std::fs;
use std::io;
use std::path::Path;

use super::Core;
use super::disk::{self, Folder};
use super::files::Files;
use super::record::{self, Position, Step};
use super::segment;
use crate::{Error, Result};

impl Core {
    /// Implements [`Engine::checkpoint`](crate::Engine::checkpoint).
    pub(super) fn checkpoint(&self, path: &Path) -> Result<()> {
        if path.symlink_metadata().is_ok() {
            return Err(Error::CheckpointExists { path: path.into() });
        }
        // Keeps compaction from deleting segments.
        let _upkeep = self.upkeep.lock();
        let mut head = self.head.lock();
        head.mark();
        head.is_full = true;
        drop(head);
        self.sync()?;
        let head = self.head.lock();
        let (first, next) = (head.oldest, head.synced.segment);
        drop(head);
        self.write_indexes()?;
        self.link(path, first, next).map_err(|error| {
            // An incomplete copy is of no use.
            let _ = fs::remove_dir_all(path);
            Error::Checkpoint {
                path: path.into(),
                reason: error.to_string().into(),
            }
        })
    }

    /// Creates the folder with links to the segments `first..next`, and a new segment `next` to
    /// which the copy can write.
    fn link(&self, path: &Path, first: u32, next: u32) -> io::Result<()> {
        fs::create_dir(path)?;
        for number in first..next {
            self.files.link(&segment::log_name(number), path)?;
            self.files.link(&segment::index_name(number), path)?;
        }
        let start = Position {
            segment: next,
            offset: 0,
        };
        let mut records = Vec::new();
        let mark = Step::Mark {
            synced: start,
            oldest: first,
        };
        record::write_note(&mut records, start, mark);
        let copy = Folder::open(path)?;
        let file = copy.create(&segment::log_name(next))?;
        file.write_at(&records, 0)?;
        file.sync()?;
        copy.sync()?;
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        disk::sync_folder(parent.unwrap_or(Path::new(".")))
    }
}
