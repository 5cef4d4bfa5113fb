//! Batching of messages to other nodes: decides whether a message *lingers*, that is, waits briefly
//! for further requests before it is sent.

/// After requests have overlapped, so many messages linger. The second one begins the next burst,
/// whose first request finds no other in progress.
const MESSAGES: u8 = 2;

/// Lets the messages to a node linger only while its requests overlap.
///
/// A message lingers by a yield, so that the tasks which are ready can add their requests. A yield
/// also polls the sockets and wakes an idle thread, which a single request would pay for in vain.
#[derive(Debug, Default)]
pub struct Linger {
    messages_left: u8,
}

impl Linger {
    /// Records a request that has begun before an earlier one was answered.
    pub fn note_overlap(&mut self) {
        self.messages_left = MESSAGES;
    }

    /// Returns whether the next message lingers.
    pub fn next_message(&mut self) -> bool {
        let lingers = self.messages_left > 0;
        self.messages_left -= u8::from(lingers);
        lingers
    }
}
