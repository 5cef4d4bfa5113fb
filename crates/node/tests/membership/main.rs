//! How nodes create a cluster, join it, start again and leave it.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod aborts;
mod changes;
mod founding;
mod removals;
mod starts;

use dynamokv_testkit as support;
