//! How nodes create a cluster, join it, start again and leave it.

mod aborts;
mod changes;
mod founding;
mod places;
mod removals;
mod starts;
mod twins;
