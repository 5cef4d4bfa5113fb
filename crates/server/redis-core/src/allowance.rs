//! Limits of the work and memory of one [`Program`], which is the Redis commands for one key.
//! *Work* is an estimate of CPU time, in units of about a nanosecond. The `meter` counts against
//! them.

use std::fmt;

use crate::Program;

/// The limits of one run of a [`Program`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Allowance {
    /// The [work](crate::Key::work), in units of about a nanosecond of an optimised build.
    pub work: u64,
    /// The memory for the replies, the heap of a script, and the buffers of its functions. The
    /// commands and the value of the key have limits of their own, and do not count.
    pub memory_bytes: usize,
}

impl Allowance {
    /// About 1 ms and 2 MiB: for a thread that serves other callers too.
    pub const LIGHT: Self = Self {
        work: 1_000_000,
        memory_bytes: 2 << 20,
    };

    /// About a second and 160 MiB: enough for the largest replies, or the largest heap of a script.
    pub const FULL: Self = Self {
        work: 1_200_000_000,
        memory_bytes: 160 << 20,
    };

    pub(crate) const UNLIMITED: Self = Self {
        work: u64::MAX,
        memory_bytes: usize::MAX,
    };
}

/// The limit that has ended a program. The program had no effect. The text names the limits of
/// [`Allowance::FULL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exceeded {
    /// [`Allowance::work`]. Allow more, or split the program.
    Work,
    /// [`Allowance::memory_bytes`], or the limit of a script's heap. Allow more, or ask for less.
    Memory,
    /// [`Program::REPLIES_BYTES_MAX`]. Ask for less.
    Replies,
}

impl fmt::Display for Exceeded {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Work => out.write_str(
                "the command, transaction or script exceeded the limit of work (about 1 s of CPU \
                 time) and had no effect; split it into smaller ones",
            ),
            Self::Memory => write!(
                out,
                "the request exceeded a script's limit of memory (64 MiB), or that of script and \
                 replies together ({} MiB, less in a process with little memory), and had no \
                 effect; handle less data at once",
                Allowance::FULL.memory_bytes >> 20
            ),
            Self::Replies => write!(
                out,
                "the replies for one key exceed {} MiB, and the commands had no effect; ask for \
                 less at once",
                Program::REPLIES_BYTES_MAX >> 20
            ),
        }
    }
}

impl std::error::Error for Exceeded {}
