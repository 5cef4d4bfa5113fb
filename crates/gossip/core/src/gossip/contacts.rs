//! Remembers the result of the latest gossip exchange that this node started with each address. It
//! shows which seeds do not respond, which nodes can be heard but not reached, and whether this
//! node may create a new cluster.

use super::Gossip;
use crate::{Event, Header, Message};

/// Result of an exchange that this node started.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Contact {
    /// A node responded.
    Answered {
        /// The id of its cluster, if it knows one.
        cluster_id: Option<u64>,
    },
    /// No node responded, or one that refused to communicate.
    Failed {
        /// The error of the transport.
        reason: String,
    },
}

impl Gossip {
    /// Returns the result of the latest exchange that this node started with that address. O(log
    /// addresses).
    pub fn contact_at(&self, address: &str) -> Option<&Contact> {
        self.contacts.get(address)
    }

    /// Returns whether all other `seeds` have answered that they know no cluster. A node that
    /// creates one without asking would create a second one after it has lost its disk.
    pub fn may_bootstrap(&self, seeds: &[String]) -> bool {
        let own = &self.local.profile.address;
        let mut others = seeds.iter().filter(|seed| *seed != own);
        others.all(|seed| self.contact_at(seed) == Some(&Contact::Answered { cluster_id: None }))
    }

    /// Records the result of an exchange; the driver calls it. Addresses that are no longer used
    /// are forgotten in time.
    pub fn note_contact(&mut self, address: &str, contact: Contact) {
        if let Some(known) = self.contacts.get_mut(address) {
            *known = contact;
            return;
        }
        if self.contacts.len() >= CONTACTS_MAX {
            self.contacts.clear();
        }
        self.contacts.insert(address.to_owned(), contact);
    }

    /// Records a message that was meant for another node at this node's address, and that this node
    /// must not respond to. If it comes from another cluster with the same name, an event reports
    /// it.
    pub fn overhear(&mut self, message: &Message) {
        let header = message.header();
        if header.cluster_name == self.config.cluster_name {
            self.note_other_cluster(header);
        }
    }

    pub(super) fn note_other_cluster(&mut self, header: &Header) {
        let ours = self
            .ring_state
            .as_ref()
            .map(|ring_state| ring_state.cluster_id);
        if ours.is_some() && header.cluster_id.is_some() && ours != header.cluster_id {
            self.push(Event::OtherCluster {
                address: header.address.clone(),
            });
        }
    }
}

const CONTACTS_MAX: usize = 4096;
