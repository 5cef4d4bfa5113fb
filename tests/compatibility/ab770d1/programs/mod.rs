//! Programs that use only the API of the release ab770d1. Never edit them.

mod jobs;
mod journal;
mod keyspaces;
mod last_writer;
mod squares;
