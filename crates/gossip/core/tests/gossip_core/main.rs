//! The state machine of gossip and of membership changes, without a network or a clock.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod change_planner;
mod changes;
mod clock;
mod cluster;
mod competing_changes;
mod discovery;
mod features;
mod forgetting;
mod memory;
mod probing;
mod properties;
mod protocol;
mod stages;
mod strategies;
mod support;
mod tier;
mod wire;
