//! Injects faults into real processes under load, and checks the result.

pub mod accident;
mod checker;
pub mod cluster;
mod connection_owner;
pub mod history;
mod load;
mod network;
pub mod rest;
pub mod run;
