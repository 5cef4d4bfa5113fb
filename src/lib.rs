#![doc = include_str!("../README.md")]

pub use dynamokv_node::*;
