//! Certificates, identities and roles, and the connections that carry them.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod connections;
mod identities;
mod tier;
