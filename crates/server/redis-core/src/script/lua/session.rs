//! What a running script owns beside its Lua values, and how its functions count work and memory.
//!
//! Functions *charge* their work, in estimated nanoseconds, and *hold* the memory of their buffers
//! outside Lua. Both count against the [`Allowance`](crate::Allowance) of the program, and fail
//! beyond it.
//!
//! The *hook* is the callback by which Lua's own instructions are charged. A *risk* is work that
//! may have gone uncounted; once enough has added up, the meter reads a stopwatch. A *refusal* is
//! an error that Redis would not have had.

use std::mem;

use mlua::{AppDataRefMut, Error, HookTriggers, Lua, LuaString, Result, VmState};

use crate::{Command, Exceeded, Key, Protocol, Reply};

const HEAP_BYTES_MAX: usize = 64 << 20;
/// The most work that one instruction does for a byte of the heap. No instruction can be
/// interrupted, so a small allowance of work permits only a small heap.
const HEAP_BYTE_WORK: u64 = 8;
/// Instructions between two charges.
pub(super) const HOOK_INTERVAL: u32 = 16;
const INSTRUCTION_WORK: usize = 10;

pub(super) struct Session {
    pub(super) key: Key,
    /// The key before the script's first write.
    saved: Option<Key>,
    may_write: bool,
    /// The memory outside Lua that the running library functions hold.
    buffer_bytes: usize,
    /// The number of library functions that are running.
    pub(super) nesting: usize,
    /// The protocol in which the script sees replies.
    pub(super) protocol: Protocol,
    pub(super) random: fastrand::Rng,
}

impl Session {
    pub(super) fn begin(lua: &Lua, mut key: Key, may_write: bool) -> Result<()> {
        key.refusal = None;
        // The first and the last instructions run without the hook, so the greatest risk forces a
        // reading of the stopwatch here and in `end`.
        key.meter.risk(u64::MAX);

        let session = Self {
            saved: None,
            may_write,
            buffer_bytes: 0,
            nesting: 0,
            protocol: Protocol::Resp2,
            random: key.rng(),
            key,
        };
        lua.set_app_data(session);
        // Holding nothing sets the first limit of the heap.
        hold(lua, 0)?;
        set_hook(lua, HOOK_INTERVAL)
    }

    pub(super) fn of(lua: &Lua) -> Result<AppDataRefMut<'_, Self>> {
        lua.app_data_mut()
            .ok_or_else(|| Error::runtime("no script is running"))
    }

    /// Returns the key to its place: as it was before the script, if that has exceeded a limit.
    pub(super) fn end(&mut self, place: &mut Key) -> std::result::Result<(), Exceeded> {
        self.key.meter.risk(u64::MAX);
        let outcome = self.key.meter.check();
        if outcome.is_err() {
            self.undo();
        }

        mem::swap(place, &mut self.key);
        outcome
    }

    /// Takes back the writes of a script that has passed on a refusal as its error. Redis would
    /// have run it to its end, so its author has not planned for half of its writes.
    pub(super) fn undo_if_refused(&mut self, reply: &Reply) {
        if let (Reply::Error(text), Some(refusal)) = (reply, &self.key.refusal)
            && text.windows(refusal.len()).any(|part| part == refusal)
        {
            self.undo();
        }
    }

    fn undo(&mut self) {
        if let Some(saved) = self.saved.take() {
            self.key.restore(saved);
        }
    }

    /// Runs a command in the memory that the script leaves.
    pub(super) fn run(&mut self, lua: &Lua, command: &Command) -> Result<Reply> {
        if command.spec().is_write && self.saved.is_none() {
            if !self.may_write {
                let text = "ERR Write commands are not allowed from read-only scripts.";
                return Ok(Reply::error(text));
            }
            self.saved = Some(self.key.save().map_err(Error::runtime)?);
        }

        let script_bytes = lua.used_memory() + self.buffer_bytes;
        self.key.meter.hold(script_bytes).map_err(Error::runtime)?;
        let reply = self.key.run(command);
        self.key.meter.release(script_bytes);
        Ok(reply)
    }

    pub(super) fn work_left(&self) -> usize {
        usize::try_from(self.key.meter.work_left()).unwrap_or(usize::MAX)
    }

    /// Counts `work`. `risk` is the most work that Lua may have done unseen since the last charge.
    fn charge(&mut self, work: usize, risk: u64) -> Result<()> {
        self.key.meter.risk(risk);
        self.key.meter.charge(work as u64).map_err(Error::runtime)
    }

    /// Lets the heap take the memory that is left by the buffers, and by the elements that were
    /// added to the key: a script can add far more of them than a request holds.
    fn set_buffer_bytes(&mut self, lua: &Lua, bytes: usize) -> Result<()> {
        let total = bytes.saturating_add(lua.used_memory() + self.key.overhead_bytes());
        self.key
            .meter
            .require_memory(total)
            .map_err(Error::runtime)?;
        self.buffer_bytes = bytes;

        lua.set_memory_limit(self.heap_bytes_max())?;
        Ok(())
    }

    /// Returns the limit of Lua's heap. It is never 0, which means no limit to `mlua`.
    pub(super) fn heap_bytes_max(&self) -> usize {
        let meter = &self.key.meter;
        let by_work = (meter.allowance().work / HEAP_BYTE_WORK).min(HEAP_BYTES_MAX as u64);
        let by_memory = meter
            .memory_left()
            .saturating_sub(self.buffer_bytes + self.key.overhead_bytes());
        by_memory.min(by_work as usize).max(1)
    }
}

/// Charges after every `interval` instructions.
pub(super) fn set_hook(lua: &Lua, interval: u32) -> Result<()> {
    let hook = move |lua: &Lua| {
        let risk = u64::from(HOOK_INTERVAL) * lua.used_memory() as u64 * HEAP_BYTE_WORK;
        Session::of(lua)?.charge(interval as usize * INSTRUCTION_WORK, risk)
    };

    // Setting a hook resets Lua's count of instructions, so those since the last call are charged
    // now.
    hook(lua)?;
    let triggers = HookTriggers::new().every_nth_instruction(interval);
    lua.set_global_hook(triggers, move |lua, _| {
        hook(lua).map(|()| VmState::Continue)
    })
}

/// Counts work that is about to be done, and fails if any limit is exceeded.
pub(super) fn charge(lua: &Lua, work: usize) -> Result<()> {
    Session::of(lua)?.charge(work, lua.used_memory() as u64)
}

/// Counts memory outside Lua that is about to be allocated, until the enclosing [`scope`] ends.
pub(super) fn hold(lua: &Lua, bytes: usize) -> Result<()> {
    let mut session = Session::of(lua)?;
    let total = session.buffer_bytes.saturating_add(bytes);
    session.set_buffer_bytes(lua, total)
}

/// Runs a function, and then releases the memory that it has held.
pub(super) fn scope<T>(lua: &Lua, body: impl FnOnce() -> Result<T>) -> Result<T> {
    let before = Session::of(lua)?.buffer_bytes;
    let result = body();
    Session::of(lua)?.set_buffer_bytes(lua, before)?;
    result
}

/// Counts the memory and the work of a copy outside Lua.
pub(super) fn charge_copy(lua: &Lua, bytes: usize) -> Result<()> {
    hold(lua, bytes)?;
    charge(lua, bytes)
}

/// Creates a string, and charges for it.
pub(super) fn string(lua: &Lua, bytes: &[u8]) -> Result<LuaString> {
    charge(lua, 50 + bytes.len())?;
    lua.create_string(bytes)
}

/// Makes room for `additional` items in a buffer outside Lua.
pub(super) fn reserve<T>(lua: &Lua, buffer: &mut Vec<T>, additional: usize) -> Result<()> {
    let needed = buffer.len().saturating_add(additional);
    if needed > buffer.capacity() {
        let capacity = needed.max(buffer.capacity() * 3 / 2).max(4);
        hold(
            lua,
            (capacity - buffer.capacity()).saturating_mul(size_of::<T>()),
        )?;
        buffer.reserve_exact(capacity - buffer.len());
    }
    Ok(())
}

/// Appends to a buffer outside Lua.
pub(super) fn append(lua: &Lua, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    charge(lua, 20 + bytes.len())?;
    reserve(lua, buffer, bytes.len())?;
    buffer.extend_from_slice(bytes);
    Ok(())
}

/// Collects items in a buffer outside Lua.
pub(super) fn collect<T>(lua: &Lua, items: impl Iterator<Item = Result<T>>) -> Result<Vec<T>> {
    let mut buffer = Vec::new();
    for item in items {
        reserve(lua, &mut buffer, 1)?;
        buffer.push(item?);
    }
    Ok(buffer)
}
