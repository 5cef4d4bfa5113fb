//! What a running script owns beside its Lua values, and its limits.

use std::mem;

use mlua::{AppDataRefMut, Error, HookTriggers, Lua, LuaString, Result, VmState};

use crate::{Command, Key, Protocol, Reply};

/// The work on one key after which no script goes on: about 100 ms.
const WORK_MAX: u64 = 100_000_000;
const MEMORY_MAX: usize = 64 << 20;
/// Instructions between two charges.
const HOOK_INTERVAL: u32 = 16;
/// Bytes in use that make an instruction cost one unit of work.
const BYTES_PER_WORK: usize = 1024;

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
    /// The most bytes that Lua reads to take any string of the script as a number.
    longest_numeral: usize,
    /// Whether a `__concat` may get strings that the meter has not seen.
    pub(super) has_metatables: bool,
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
        lua.set_app_data(Self {
            key,
            saved: None,
            exceeded: None,
            may_write,
            longest_numeral: 0,
            has_metatables: false,
            nesting: 0,
            protocol,
            random,
        });
        lua.set_memory_limit(MEMORY_MAX)?;
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INTERVAL);
        lua.set_global_hook(triggers, |lua, _| {
            let work = step(lua) + Session::of(lua)?.operand_work(lua.used_memory());
            charge(lua, HOOK_INTERVAL as usize * work).map(|()| VmState::Continue)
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
            Some(Limit::Work) => "work (about 100 ms for a command or transaction)",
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

    /// The work that any instruction may spend on taking a string as a number.
    fn operand_work(&self, memory: usize) -> usize {
        let unseen = if self.has_metatables { memory / 16 } else { 0 };
        self.longest_numeral.max(unseen) / 4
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
    session.key.add_work((work as u64).min(WORK_MAX));
    if session.work_left() == 0 {
        session.exceed(Limit::Work);
    }
    match session.exceeded {
        None => Ok(()),
        Some(_) => Err(Error::runtime("a limit is exceeded")),
    }
}

/// The work of one instruction. It grows with the memory in use, because one instruction can search
/// or rehash a table of any size, and the hook does not see its operands. This is the weakest
/// estimate: a loop that makes Lua rehash a table at each turn runs for seconds.
pub(super) fn step(lua: &Lua) -> usize {
    lua.used_memory() / BYTES_PER_WORK
}

/// Fails if a string of this length would exceed the limit of memory.
pub(super) fn check_size(lua: &Lua, length: usize) -> Result<()> {
    if length > MEMORY_MAX.saturating_sub(lua.used_memory()) {
        Session::of(lua)?.exceed(Limit::Memory);
    }
    charge(lua, length / 2)
}

/// Notes how much of a new string Lua would read as a number.
pub(super) fn note_string(lua: &Lua, bytes: &[u8]) -> Result<()> {
    let is_part =
        |byte: &&u8| byte.is_ascii_alphanumeric() || b" \t\n\x0b\x0c\r+-._()".contains(byte);
    let is_word = match bytes {
        [b'i' | b'I', b'n' | b'N', b'f' | b'F', ..]
        | [b'n' | b'N', b'a' | b'A', b'n' | b'N', ..] => false,
        other => other.first().is_some_and(u8::is_ascii_alphabetic),
    };
    let length = if is_word {
        0
    } else {
        bytes.iter().take_while(is_part).count()
    };
    let mut session = Session::of(lua)?;
    session.longest_numeral = session.longest_numeral.max(length);
    session.key.add_work(2 * length as u64);
    Ok(())
}

/// Charges for a new string. That is a step, since Lua searches all strings with its weak hash.
pub(super) fn charge_string(lua: &Lua, bytes: &[u8]) -> Result<()> {
    note_string(lua, bytes)?;
    charge(lua, step(lua) + bytes.len())
}

/// Creates a string, and charges for it.
pub(super) fn string(lua: &Lua, bytes: &[u8]) -> Result<LuaString> {
    charge_string(lua, bytes)?;
    lua.create_string(bytes)
}

/// Appends to a buffer outside Lua.
pub(super) fn append(lua: &Lua, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    charge(lua, 20 + 2 * bytes.len())?;
    buffer.extend_from_slice(bytes);
    Ok(())
}
