//! A health check: reports a shortage of file descriptors. When none is left, a node can neither
//! accept a connection nor open a file of its store.

use std::time::Duration;
use std::{fs, io};

use crate::local::problems::{Kind, Problems};
use crate::local::{open_files, ticks};

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// `EMFILE` on Linux: the process has no file descriptor left.
const NONE_LEFT: i32 = 24;

/// Checks for as long as the node runs.
pub(crate) async fn watch(problems: &Problems) {
    loop {
        let shortage = shortage(open(), open_files::limit());
        let shortage = shortage.map(|shortage| ("", shortage));
        problems.replace(Kind::OpenFiles, shortage);
        ticks::sleep(LOOK_EVERY).await;
    }
}

/// Returns the number of open file descriptors.
fn open() -> io::Result<u64> {
    let directory = "/proc/self/fd";
    // The size of this directory since Linux 6.2, and 0 before.
    match fs::metadata(directory)?.len() {
        0 => Ok(fs::read_dir(directory)?.count() as u64),
        open => Ok(open),
    }
}

/// Describes the shortage if less than a tenth is left. Returns `None` on systems that do not show
/// the open files.
fn shortage(open: io::Result<u64>, limit: Option<u64>) -> Option<String> {
    match open {
        // Listing the open files takes a descriptor itself.
        Err(error) => (error.raw_os_error() == Some(NONE_LEFT)).then(|| "none is left".to_owned()),
        Ok(open) => {
            let limit = limit.filter(|limit| open > limit - limit / 10)?;
            Some(format!("{open} of {limit} are open"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_tenth_of_the_descriptors_is_reported() {
        assert_eq!(shortage(Ok(900), Some(1_000)), None);
        let told = shortage(Ok(901), Some(1_000)).unwrap();
        assert_eq!(told, "901 of 1000 are open");
        assert_eq!(shortage(Ok(901), None), None);

        let none_left = io::Error::from_raw_os_error(NONE_LEFT);
        assert!(shortage(Err(none_left), Some(9)).is_some());
        assert_eq!(shortage(Err(io::ErrorKind::NotFound.into()), Some(9)), None);
    }
}
