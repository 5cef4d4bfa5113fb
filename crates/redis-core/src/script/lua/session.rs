//! What a running script owns beside its Lua values, and its limits.

use std::mem;
use std::time::Duration;

use mlua::{AppDataRefMut, Error, HookTriggers, Lua, LuaString, Result, VmState};

use crate::{Command, Key, Protocol, Reply};

/// The work on one key after which no script goes on.
const WORK_MAX: u64 = 100_000_000;
/// So many nanoseconds count as one unit of work, if less was estimated for them. The estimates
/// cannot see that one instruction compares long strings, or rehashes a table.
const NANOS_PER_WORK: u128 = 5;
const MEMORY_MAX: usize = 64 << 20;
/// Instructions between two charges.
const HOOK_INTERVAL: u32 = 16;
const INSTRUCTION_WORK: usize = 10;

#[derive(Clone, Copy)]
pub(super) enum Limit {
    Work,
    Memory,
}

pub(super) struct Session {
    key: Key,
    /// The key before the script's first write.
    saved: Option<Key>,
    exceeded: Option<Limit>,
    may_write: bool,
    /// The stopwatch, and what it showed at the last charge.
    stopwatch: Option<(fn() -> Duration, Duration)>,
    /// The number of library functions that are running.
    pub(super) nesting: usize,
    /// The protocol in which the script sees replies.
    pub(super) protocol: Protocol,
    pub(super) random: fastrand::Rng,
}

impl Session {
    pub(super) fn begin(lua: &Lua, mut key: Key, may_write: bool) -> Result<()> {
        let random = key.rng();
        let protocol = Protocol::Resp2;
        let stopwatch = key.context().stopwatch.map(|read| (read, read()));
        lua.set_app_data(Self {
            key,
            saved: None,
            exceeded: None,
            may_write,
            stopwatch,
            nesting: 0,
            protocol,
            random,
        });
        lua.set_memory_limit(MEMORY_MAX)?;
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INTERVAL);
        lua.set_global_hook(triggers, |lua, _| {
            charge(lua, HOOK_INTERVAL as usize * INSTRUCTION_WORK).map(|()| VmState::Continue)
        })
    }

    pub(super) fn of(lua: &Lua) -> Result<AppDataRefMut<'_, Self>> {
        lua.app_data_mut()
            .ok_or_else(|| Error::runtime("no script is running"))
    }

    /// Returns the key to its place: as it was before the script, if that has exceeded a limit.
    pub(super) fn end(&mut self, place: &mut Key) -> std::result::Result<(), Reply> {
        mem::swap(place, &mut self.key);
        let limit = match self.exceeded {
            None => return Ok(()),
            Some(Limit::Work) => {
                "work (10 million instructions or 500 ms, for a whole transaction)"
            }
            Some(Limit::Memory) => "memory (64 MiB)",
        };
        if let Some(mut saved) = self.saved.take() {
            saved.add_work(place.work().saturating_sub(saved.work()));
            *place = saved;
        }
        Err(Reply::error(format!(
            "ERR the script exceeded the limit of {limit} and had no effect; \
             split it into smaller ones"
        )))
    }

    pub(super) fn run(&mut self, command: &Command) -> Reply {
        if command.spec().is_write {
            if !self.may_write {
                return Reply::error("ERR Write commands are not allowed from read-only scripts.");
            }
            self.saved.get_or_insert_with(|| self.key.save());
        }
        self.key.run(command)
    }

    /// Returns the time since the last call, as work.
    fn lap(&mut self) -> u64 {
        self.stopwatch.as_mut().map_or(0, |(read, last)| {
            let before = mem::replace(last, read());
            (last.saturating_sub(before).as_nanos() / NANOS_PER_WORK) as u64
        })
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.key.context().now_ms
    }

    pub(super) fn work_left(&self) -> usize {
        WORK_MAX.saturating_sub(self.key.work()) as usize
    }

    /// Makes every later charge fail.
    pub(super) fn exceed(&mut self, limit: Limit) {
        self.exceeded.get_or_insert(limit);
    }
}

/// Adds work, and fails if any limit is exceeded. A buffer outside Lua is charged at least 2 for
/// each byte, which keeps it below the limit of memory too.
pub(super) fn charge(lua: &Lua, work: usize) -> Result<()> {
    let mut session = Session::of(lua)?;
    let work = session.lap().max(work as u64);
    session.key.add_work(work.min(WORK_MAX));
    if session.work_left() == 0 {
        session.exceed(Limit::Work);
    }
    match session.exceeded {
        None => Ok(()),
        Some(_) => Err(Error::runtime("a limit is exceeded")),
    }
}

/// Fails if a string of this length would exceed the limit of memory.
pub(super) fn check_size(lua: &Lua, length: usize) -> Result<()> {
    if length > MEMORY_MAX.saturating_sub(lua.used_memory()) {
        Session::of(lua)?.exceed(Limit::Memory);
    }
    charge(lua, length / 2)
}

/// Creates a string, and charges for it.
pub(super) fn string(lua: &Lua, bytes: &[u8]) -> Result<LuaString> {
    charge(lua, bytes.len())?;
    lua.create_string(bytes)
}

/// Appends to a buffer outside Lua.
pub(super) fn append(lua: &Lua, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    charge(lua, 20 + 2 * bytes.len())?;
    buffer.extend_from_slice(bytes);
    Ok(())
}
