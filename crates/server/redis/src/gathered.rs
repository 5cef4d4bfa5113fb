//! Accounts for the memory of a reply that is put together from several requests.
//!
//! A *charge* is a reservation in the memory budget of the process, and an *account* holds those of
//! one connection.

use dynamokv_redis_core::Program;
use dynamokv_serve::{Account, Charge, Purpose};

use crate::fault::Fault;

/// What a part takes beside its bytes.
const BESIDE_BYTES: usize = 96;

/// Counts the parts of a reply against its limit, and against the memory budget.
pub(crate) struct Gathered {
    length: usize,
    /// The memory that has no other charge.
    memory: usize,
    charge: Charge,
}

impl Gathered {
    pub(crate) fn new(account: &Account) -> Self {
        Self {
            length: 0,
            memory: 0,
            charge: account.charge(Purpose::Reply),
        }
    }

    /// Counts a part that the front end has copied.
    pub(crate) fn add_copy(&mut self, bytes: usize) {
        self.length += bytes;
        self.memory += bytes + BESIDE_BYTES;
    }

    /// Counts an answer of the store. Unless it is tiny, it has a charge of its own already, so at
    /// most the size of a tiny one is added here.
    pub(crate) fn add_answer(&mut self, bytes: usize) {
        self.length += bytes;
        self.memory += bytes.min(Charge::OPERATION_BYTES) + BESIDE_BYTES;
    }

    /// Waits for room for the parts so far. Fails if there is none, or the reply is too long.
    pub(crate) async fn reserve(&mut self) -> Result<(), Fault> {
        check_length(self.length)?;
        self.charge.check_size(self.length)?;
        Ok(self.charge.reserve(self.memory).await?)
    }
}

/// Fails if a reply of so many bytes is too long.
pub(crate) fn check_length(bytes: usize) -> Result<(), Fault> {
    match bytes <= Program::REPLIES_BYTES_MAX {
        true => Ok(()),
        false => Err(Fault::new(
            "ERR the reply exceeds 65 MiB; ask for less at once",
        )),
    }
}
