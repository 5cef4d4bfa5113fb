//! Promises that depend on when an answer arrives. The nodes run in virtual time.
// `KvService` takes and returns the states that these tests look at.
#![allow(deprecated)]

mod absent_member;
mod added_settings;
mod catalog;
mod cleanup;
mod client;
mod cluster;
mod crdts;
mod creation;
mod degraded;
mod expiry;
mod faulty_peers;
mod key_expiry;
mod registers;
mod repair_traffic;
mod restores;
mod scans;
mod sessions;
mod shop;
mod sick_nodes;
mod site_backups;
mod site_registers;
mod sites;
mod strings;
mod survival;
mod transfers;
mod turns;
mod watches;
mod whole_keys;
mod zone_quorums;
