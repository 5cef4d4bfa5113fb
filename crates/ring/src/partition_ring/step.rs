//! One move in the table of owners.

/// Gives `to` the position of `from` in the list of a partition.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) partition: u32,
    pub(super) from: u32,
    pub(super) to: u32,
}
