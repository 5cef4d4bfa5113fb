//! Data movement during and after a membership change.
//!
//! A new owner streams its partitions in from the previous owners ([`stream_in`], [`stream_out`]),
//! before it enters the stage *streamed*. When the change has finished, each node sends data that
//! it no longer owns to the owners, and deletes its own copy ([`cleanup`]). In both steps, a
//! sender first [offers](crate::repair::recipients::offer) what the recipient may have already.
//!
//! Invariant: nothing is deleted before every owner or its stand-in has synced exactly that state.
//!
//! `dynamokv_handoff` decides which page to fetch next, from which node and at which rate.

pub(crate) mod cleanup;
pub(crate) mod stream_in;
pub(crate) mod stream_out;
