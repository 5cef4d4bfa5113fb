//! What the members agree on, and what they report to each other: the catalog, the settings in it,
//! the usage of quotas, and their health.

pub(crate) mod catalog; // entries that a majority has confirmed, on every member
pub(crate) mod largest; // the largest keys

pub(crate) mod migration;
pub(crate) mod probes; // asks other nodes whether they are healthy, and answers that
pub(crate) mod quotas; // limits the keys, bytes and requests of keyspaces

pub(crate) mod settings; // settings, keyspaces and tokens: what the catalog means
