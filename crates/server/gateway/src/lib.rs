#![doc = include_str!("../README.md")]

mod config;
mod gateway;
mod metrics;
mod upstream;
mod waiters;

pub use config::GatewayConfig;
pub use gateway::{Error, Gateway, serve};
