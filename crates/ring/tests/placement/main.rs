//! Properties of all placements through their public interface.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod common;
mod diffs;
mod forecasts;
mod given_tokens;
mod golden;
mod identifiers;
mod lists;
mod movement;
mod names;
mod partitions;
mod range_moves;
mod successive;
mod weights;
