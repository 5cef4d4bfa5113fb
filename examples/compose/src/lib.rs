//! A replicated store of shopping carts, made of the seven crates.
//!
//! `dynamokv_handoff::store` assembles storage, gossip, the coordinator and repair, and runs every
//! protocol. What is left for a program is here: what its values mean, in `cart.rs`, and how its
//! nodes are connected, in `node.rs`. `docs/guides/embedding.md` shows how to run it as a cluster.

mod cart;
mod node;

pub use crate::cart::Cart;
pub use crate::node::Node;

/// A result with the error of any of the crates.
pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;
