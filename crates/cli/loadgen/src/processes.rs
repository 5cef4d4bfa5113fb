//! Reads the CPU time of the server processes and of the load generator from the operating system,
//! for the results of a benchmark.

use std::collections::BTreeSet;
use std::time::Duration;

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::cpu::{Meter, Reading};
use crate::{Error, Result};

/// Measures processes of this machine, and this process as the load generator. The resolution is
/// that of the operating system, 10 ms on most.
#[derive(Debug, Clone)]
pub struct Processes {
    servers: Vec<Pid>,
    load_tool: Pid,
}

impl Processes {
    /// Measures the processes with these ids.
    ///
    /// # Errors
    /// [`Error::Process`] for the first one that does not exist.
    pub fn new(ids: &[u32]) -> Result<Self> {
        let servers: Vec<Pid> = ids.iter().map(|id| Pid::from_u32(*id)).collect();
        let load_tool = Pid::from_u32(std::process::id());
        let processes = Self { servers, load_tool };
        let system = processes.refresh();
        let missing = |pid: &&Pid| system.as_ref().is_none_or(|it| it.process(**pid).is_none());
        if let Some(pid) = processes.servers.iter().find(missing) {
            return Err(Error::Process { id: pid.as_u32() });
        }
        Ok(processes)
    }

    /// Returns `None` where the operating system tells nothing of processes.
    fn refresh(&self) -> Option<System> {
        let mut system = System::new().ok()?;
        // A process that is listed twice would count as ended.
        let all: BTreeSet<Pid> = self
            .servers
            .iter()
            .chain([&self.load_tool])
            .copied()
            .collect();
        let all = Vec::from_iter(all);
        let what = ProcessRefreshKind::nothing().with_cpu().without_tasks();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&all), true, what);
        Some(system)
    }
}

impl Meter for Processes {
    fn read(&self) -> Option<Reading> {
        let system = self.refresh()?;
        let used = |pid: &Pid| {
            let process = system.process(*pid)?;
            Some(Duration::from_millis(process.accumulated_cpu_time()))
        };
        Some(Reading {
            servers: self.servers.iter().map(used).collect::<Option<_>>()?,
            load_tool: used(&self.load_tool)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn cpu_time_of_this_process_is_measured() {
        let own = Processes::new(&[std::process::id()]).unwrap();
        let before = own.read().unwrap();
        let begun = Instant::now();
        while own.read().unwrap().load_tool < before.load_tool + Duration::from_millis(50) {
            assert!(begun.elapsed() < Duration::from_secs(60), "no CPU time");
        }
        let after = own.read().unwrap();
        assert!(after.servers[0] >= before.servers[0] + Duration::from_millis(50));
    }

    #[test]
    fn missing_processes_are_reported() {
        let missing_id = u32::MAX / 2;
        assert_eq!(
            Processes::new(&[missing_id]).unwrap_err(),
            Error::Process { id: missing_id }
        );
    }
}
