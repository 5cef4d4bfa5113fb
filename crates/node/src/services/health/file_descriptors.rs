//! Reports a shortage of file descriptors. Without one, a node can neither accept a connection nor
//! open a table.

use std::time::Duration;
use std::{fs, io};

use crate::local::problems::{Kind, Problems};
use crate::local::ticks;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// `EMFILE` on Linux: the process has no file descriptor left.
const NONE_LEFT: i32 = 24;

/// Checks for as long as the node runs.
pub(crate) async fn watch(problems: &Problems) {
    loop {
        let shortage = shortage(open(), fs::read_to_string("/proc/self/limits"));
        let shortage = shortage.map(|shortage| ("", shortage));
        problems.replace(Kind::OpenFiles, shortage);
        ticks::sleep(LOOK_EVERY).await;
    }
}

/// Returns the number of open file descriptors.
fn open() -> io::Result<u64> {
    let folder = "/proc/self/fd";
    // The size of this folder since Linux 6.2, and 0 before.
    match fs::metadata(folder)?.len() {
        0 => Ok(fs::read_dir(folder)?.count() as u64),
        open => Ok(open),
    }
}

/// Describes the shortage if less than a tenth is left. Returns `None` on systems without these
/// files.
fn shortage(open: io::Result<u64>, limits: io::Result<String>) -> Option<String> {
    let none_left = |error: &io::Error| error.raw_os_error() == Some(NONE_LEFT);
    match (open, limits) {
        (Err(error), _) | (_, Err(error)) => none_left(&error).then(|| "none is left".to_owned()),
        (Ok(open), Ok(limits)) => {
            let limit = limits
                .lines()
                .find_map(|line| line.strip_prefix("Max open files"))?;
            let limit: u64 = limit.split_whitespace().next()?.parse().ok()?;
            let is_short = open > limit - limit / 10;
            is_short.then(|| format!("{open} of {limit} are open"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_tenth_of_the_descriptors_is_reported() {
        let limits = |soft: &str| {
            Ok(format!(
                "Limit  Soft Limit  Hard Limit  Units\n\
                 Max open files            {soft}                 524288               files\n"
            ))
        };
        assert_eq!(shortage(Ok(900), limits("1000")), None);
        let told = shortage(Ok(901), limits("1000")).unwrap();
        assert_eq!(told, "901 of 1000 are open");
        assert_eq!(shortage(Ok(901), limits("unlimited")), None);
        let none = || io::Error::from_raw_os_error(NONE_LEFT);
        assert!(shortage(Err(none()), limits("9")).is_some());
        assert!(shortage(Ok(1), Err(none())).is_some());
        assert_eq!(
            shortage(Err(io::ErrorKind::NotFound.into()), limits("9")),
            None
        );
    }
}
