//! One move in the table of owners, as the rebalancing in `even.rs` and `primaries.rs` makes it.
//! Members are named by their *number*, which is their position in the order of ids.

/// Gives `to` the position of `from` in the list of a partition.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) partition: u32,
    pub(super) from: u32,
    pub(super) to: u32,
}
