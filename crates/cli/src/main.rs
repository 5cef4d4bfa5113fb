//! `dynamokv`: see `dynamokv help`.

use std::process::ExitCode;

/// Each request allocates dozens of small objects on one thread and frees many on another. The
/// system's allocator needs a sixth of a node's CPU time for that. Version 2 of mimalloc, because
/// version 3 is slow for many allocations of more than 1 KiB.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    restart_with_frugal_allocator();
    dynamokv_cli::run(std::env::args_os()).await
}

/// Makes the allocator of a node with little memory take it page by page. By default it maps 1 GiB
/// or 32 MiB at once, which `RLIMIT_DATA` counts, and gives each thread huge pages. It reads its
/// options before `main`, so the program replaces itself; if that fails, it continues as it is.
#[cfg(target_os = "linux")]
fn restart_with_frugal_allocator() {
    use std::env;
    use std::os::unix::process::CommandExt;

    let options = ["MIMALLOC_ARENA_RESERVE", "MIMALLOC_EAGER_COMMIT"].into_iter();
    let unset: Vec<_> = options.filter(|name| env::var_os(name).is_none()).collect();
    let runs_node =
        env::args_os().any(|word| word == "serve" || word == "join" || word == "replace");
    if runs_node
        && !unset.is_empty()
        && dynamokv::memory_is_tight()
        && let Ok(program) = env::current_exe()
    {
        let _failed = std::process::Command::new(program)
            .args(env::args_os().skip(1))
            .envs(unset.into_iter().map(|name| (name, "0")))
            .exec();
    }
}
