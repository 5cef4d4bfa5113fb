//! Which rings serve reads and writes during a membership change. There are two then: the *current*
//! ring, and the *next* one, which has the new members. The stage of the change selects among them.

/// The rings whose owners must have a write while the members change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteRings {
    /// The current ring.
    Current,
    /// Both rings, with W copies in each of them separately.
    Both,
    /// The next ring.
    Next,
}

/// The ring whose owners are read while the members change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadRing {
    /// The current ring.
    Current,
    /// The next ring.
    Next,
}
