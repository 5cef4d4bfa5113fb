//! Runs `dynamokv playground` without installing the program: five nodes, and a console with
//! buttons that break them.

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;

#[tokio::main]
async fn main() -> ExitCode {
    let command = ["dynamokv", "playground"].map(OsString::from);
    let options = env::args_os().skip(1);
    dynamokv_cli::run(command.into_iter().chain(options)).await
}
