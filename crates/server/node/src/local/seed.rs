//! Draws the seed from which all randomness of a node is derived.

/// Returns a seed from the operating system's randomness, by way of the seeds that the standard
/// library draws for its hash maps.
pub(crate) fn random_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new()
        .build_hasher()
        .finish()
}
