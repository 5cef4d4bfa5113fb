//! How nodes create a cluster, join it, start again and leave it.

mod aborts;
mod changes;
mod former_selves;
mod founding;
mod places;
mod removals;
mod starts;
