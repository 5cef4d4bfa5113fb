//! A node as the program that embeds it uses it.

mod client;
mod life;
mod platform;
mod testing;
