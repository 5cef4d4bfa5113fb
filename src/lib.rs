#![doc = include_str!("README.md")]

pub use dynamokv_node::*;
#[doc(no_inline)]
pub use tokio;
