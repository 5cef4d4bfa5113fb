//! The suites fail an engine that breaks a promise, and name that promise.

mod own_buffer;
