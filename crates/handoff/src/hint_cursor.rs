//! The position from which hint delivery continues with its next page.
//!
//! A *pass* reads all hints for one *target*, the node that has missed the writes. A *slice* is one
//! of 1,024 equal token ranges; once there are too many hints, one hint stands for all its keys.

use dynamokv_storage::ObjectKey;

use crate::Slice;

/// A position in a pass. The hints for single keys come first, in key order; then come the slices
/// that are held as a whole.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum HintCursor {
    /// After the hint for this key.
    Hint(ObjectKey),
    /// Within this slice.
    Slice {
        /// The slice.
        slice: Slice,
        /// After this key; `None` at the beginning of the slice.
        after: Option<ObjectKey>,
    },
}
