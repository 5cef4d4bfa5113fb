//! Programs that use only the API of the release 79a60c5. Never edit them.

mod carts;
mod clocks;
mod hints;
mod placement;
mod quorum;
