#![doc = include_str!("../README.md")]

mod about;
mod batch;
mod client;
mod config;
mod connections;
mod crdt;
mod database;
mod fault;
mod gathered;
#[doc(hidden)]
pub mod heavy;
mod info;
mod keyless;
mod keyspace;
#[doc(hidden)]
pub mod keyspace_query;
mod link;
mod listing;
#[doc(hidden)]
pub mod older_peers;
mod output;
mod pages;
mod parsed_command;
mod ping;
mod pipeline;
mod reply_size;
mod scripts;
mod server;
mod several;
mod snapshot;
mod stall;
mod step;
mod transaction;
mod width;
mod window;

pub use about::stopwatch;
pub use config::{Config, DEFAULT_KEYSPACE, Error, database_keyspace, database_number};
pub use crdt::reads_string;
pub use parsed_command::command_table;
pub use reply_size::reply_bounds;
pub use server::{FrontEnd, Server};
