//! Programs that use only the API of the release 1502b5c. Never edit them.

mod cart;
mod checked_ring;
mod embedded;
mod likes;
mod tags;
mod theme;
mod voucher;
