//! A cluster for the unit tests of a program, on tokio's paused clock. Needs the feature `testing`.
//!
//! The nodes of a [`Cluster`] are whole nodes. They run on the thread of the test, keep their data
//! in memory, and call each other over pipes, so a test opens no port and writes no file. The
//! paused clock advances only while all tasks wait, so a slow machine causes no timeout.
//!
//! ```
//! use dynamokv::testing::Cluster;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // In a `#[tokio::test(start_paused = true)]`:
//! let mut cluster = Cluster::start(3).await;
//! cluster.client(0).put("milk", "2 l").await?;
//! cluster.kill(0).await;
//! assert_eq!(cluster.client(1).get("milk").await?.values[0].bytes, "2 l");
//! # Ok(())
//! # }
//! ```

mod cluster;
mod on_pipes;
mod pipes;
mod wait;
mod world;

pub use cluster::Cluster;
pub use wait::{TIMEOUT, eventually, holds_within};

// For the test kit of the workspace, whose nodes also have failing disks, wrong clocks and proxies.
#[doc(hidden)]
pub use {
    on_pipes::NodeOnPipes,
    pipes::{PipeListener, Pipes},
    wait::PAUSE,
    world::World,
};
