//! How nodes create a cluster, join it, start again and leave it.

mod aborts;
mod changes;
mod founding;
mod removals;
mod starts;
