#![doc = include_str!("../README.md")]

mod about;
mod client;
mod config;
mod fault;
mod keyspace;
mod link;
mod listing;
mod order;
mod pipeline;
mod scripts;
mod server;
mod several;
mod transaction;

pub use about::stopwatch;
pub use config::{Config, DEFAULT_KEYSPACE, Error};
pub use order::command_table;
pub use server::{FrontEnd, Server};
