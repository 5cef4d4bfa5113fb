//! The `dynamokv` program. It chooses the allocator, fits the runtime of a server to the memory
//! limit, and leaves the command itself to `dynamokv_cli::run`.

use std::env;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::thread::available_parallelism;
use std::time::Duration;

use dynamokv::{SystemMemory, blocking_threads};
use tokio::runtime::Builder;

/// Each request allocates dozens of small objects on one thread and frees many on another. The
/// system's allocator needs a sixth of a node's CPU time for that. Version 3 of mimalloc, because
/// version 2 keeps up to 100 large buffers for each thread after another thread has freed them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The commands that run a node or a gateway.
const SERVERS: [&str; 4] = ["serve", "join", "replace", "gateway"];
/// The least address space with which a server starts. The code, the stacks and what the allocators
/// reserve take most of it.
const ADDRESS_SPACE_MIB_MIN: usize = 512;
/// The build options without which the allocator leaks under a low memory limit. Cargo takes them
/// from `.cargo/config.toml`, but only when it builds from a clone.
#[cfg(unix)]
const ALLOCATOR_DEFINES: [&str; 2] = ["MI_FREE_USE_PAGEMAP=1", "MI_NO_ALIGNED_HINT=1"];

fn main() -> ExitCode {
    let mut runtime = Builder::new_multi_thread();
    // The runtime is built before the arguments are parsed, so they are only searched here.
    let serves = env::args_os().any(|word| SERVERS.iter().any(|command| word == *command));
    let memory = serves.then(SystemMemory::read).flatten();
    if serves {
        // Huge pages would raise the memory of a process by half. A sandbox may refuse the call.
        #[cfg(target_os = "linux")]
        let _refused = rustix::thread::disable_transparent_huge_pages(true);
        fit_threads(&mut runtime, memory.map_or(usize::MAX, |it| it.limit_mib));
    }

    if let Some(memory) = memory {
        if let Some(mib @ ..ADDRESS_SPACE_MIB_MIN) = memory.address_space_mib {
            eprintln!(
                "error: the limit of the address space (RLIMIT_AS) is {mib} MiB, but a server needs \
                 {ADDRESS_SPACE_MIB_MIN} MiB; raise it, or limit the memory by `ulimit -d` or a control group"
            );
            return ExitCode::FAILURE;
        }
        #[cfg(unix)]
        if memory.counts_reserved || memory.limit_mib <= 512 {
            let built_with = option_env!("MIMALLOC_DEFINES").unwrap_or_default();
            if !ALLOCATOR_DEFINES.iter().all(|it| built_with.contains(it)) {
                eprintln!(
                    "error: this build cannot keep to a memory limit of 512 MiB or less, RLIMIT_DATA or \
                     RLIMIT_AS; build it from a clone, or with MIMALLOC_DEFINES='{}'",
                    ALLOCATOR_DEFINES.join(" ")
                );
                return ExitCode::FAILURE;
            }
            restart_with_frugal_allocator();
        }
        if memory.counts_reserved {
            // Each new thread maps memory of its own, and little of that is ever unmapped.
            runtime.thread_keep_alive(Duration::from_secs(86_400));
        } else if memory.limit_mib <= 512 {
            // Idle threads take turns, so after the usual 10 s none would end, and each keeps a
            // heap.
            runtime.thread_keep_alive(Duration::from_millis(100));
        }
    }

    match runtime.enable_all().build() {
        Ok(runtime) => runtime.block_on(dynamokv_cli::run(env::args_os())),
        Err(error) => {
            eprintln!("error: cannot start the runtime: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Limits the threads to those that a server needs, and to about a quarter of the memory. Each has
/// a stack and a heap of its own, of up to 8 MiB together.
fn fit_threads(runtime: &mut Builder, limit_mib: usize) {
    let workers = match env::var("TOKIO_WORKER_THREADS") {
        // The runtime reads the variable too, and reports an invalid one.
        Ok(chosen) => chosen.parse().unwrap_or(1),
        Err(_) => {
            let cores = available_parallelism().map_or(1, NonZeroUsize::get);
            let affordable = cores.min((limit_mib / 96).max(2));
            runtime.worker_threads(affordable);
            affordable
        }
    };

    runtime.max_blocking_threads((limit_mib / 48).clamp(2, blocking_threads(workers)));
}

/// Makes the allocator take memory page by page, and unmap what is freed. By default it maps 1 GiB
/// at once, which `RLIMIT_DATA` and `RLIMIT_AS` count, and keeps freed memory for a second. It
/// reads its options before `main`, so the program replaces itself; if that fails, it continues as
/// it is. These options need `ALLOCATOR_DEFINES`.
#[cfg(unix)]
fn restart_with_frugal_allocator() {
    use std::os::unix::process::CommandExt;

    let options = [
        ("MIMALLOC_ARENA_RESERVE", "0"),
        ("MIMALLOC_PAGE_COMMIT_ON_DEMAND", "1"),
        // The C library would reserve 64 MiB of address space for each thread.
        ("MALLOC_ARENA_MAX", "1"),
    ];
    let is_unset = |(name, _): &(&str, &str)| env::var_os(name).is_none();
    let unset: Vec<_> = options.into_iter().filter(is_unset).collect();
    if !unset.is_empty()
        && let Ok(program) = env::current_exe()
    {
        let _failed = std::process::Command::new(program)
            .args(env::args_os().skip(1))
            .envs(unset)
            .exec();
    }
}
