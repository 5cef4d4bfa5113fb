//! Programs that use only the API of the release a428ad8, which is 0.1.0. Never edit them.

mod account;
mod cancel;
mod embedded;
mod rate_limit;
mod session;
