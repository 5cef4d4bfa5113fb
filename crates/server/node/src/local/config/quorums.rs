//! Defaults of R and W, for requests that do not name them.

use std::num::NonZeroUsize;

use crate::NodeConfig;

/// R and W as configured. 0 stands for a majority.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quorums {
    read: usize,
    write: usize,
}

impl NodeConfig {
    pub(crate) fn quorums(&self) -> Quorums {
        Quorums {
            read: self.read_quorum,
            write: self.write_quorum,
        }
    }
}

impl Quorums {
    /// R in a ring that keeps this number of copies.
    pub(crate) fn read_of(self, copies: usize) -> NonZeroUsize {
        quorum(self.read, copies)
    }

    /// W in a ring that keeps this number of copies.
    pub(crate) fn write_of(self, copies: usize) -> NonZeroUsize {
        quorum(self.write, copies)
    }

    /// The number of members without which reads or writes fail.
    pub(crate) fn members_needed(self, copies: usize) -> usize {
        self.read_of(copies).max(self.write_of(copies)).get()
    }

    /// The number of copies that any acknowledged write has, as far as it can be relied on: other
    /// nodes may have a smaller W than this one, but then promise less than a majority does.
    pub(crate) fn acknowledged_of(self, copies: usize) -> NonZeroUsize {
        self.write_of(copies).min(quorum(0, copies))
    }
}

fn quorum(configured: usize, copies: usize) -> NonZeroUsize {
    let wanted = match configured {
        0 => copies / 2 + 1,
        some => some.min(copies),
    };
    NonZeroUsize::new(wanted).unwrap_or(NonZeroUsize::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_quorums_overlap() {
        for copies in 1..=16 {
            let majority = quorum(0, copies).get();
            assert!(2 * majority > copies && majority <= copies);
        }
        assert_eq!([1, 3].map(|copies| quorum(2, copies).get()), [1, 2]);
    }
}
