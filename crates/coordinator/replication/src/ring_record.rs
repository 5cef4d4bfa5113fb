//! The record that a `Tracked` store saves beside its values: the ring for which it has all its
//! keys, and the nodes that may have others. After a restart, the record tells whether the node
//! must copy keys before it answers reads.

use std::collections::BTreeSet;

const FORMAT: u8 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RingRecord {
    /// Fingerprint of the ring and node for which the store has all its data.
    pub(crate) complete_for: Option<u64>,
    /// Names of the nodes that may have data: the members and, until the store is complete, those
    /// of earlier rings.
    pub(crate) sources: BTreeSet<String>,
}

impl RingRecord {
    /// Writes the format, 1 if complete, the fingerprint, and each name after its length. Numbers
    /// of eight bytes are big-endian.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT, u8::from(self.complete_for.is_some())];
        bytes.extend(self.complete_for.unwrap_or(0).to_be_bytes());

        for name in &self.sources {
            bytes.extend((name.len() as u64).to_be_bytes());
            bytes.extend(name.as_bytes());
        }
        bytes
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let &[FORMAT, complete @ (0 | 1)] = bytes.split_off(..2)? else {
            return None;
        };
        let fingerprint = take_number(&mut bytes)?;

        let mut sources = BTreeSet::new();
        while !bytes.is_empty() {
            let length = usize::try_from(take_number(&mut bytes)?).ok()?;
            let name = str::from_utf8(bytes.split_off(..length)?).ok()?;
            sources.insert(name.to_owned());
        }

        Some(Self {
            complete_for: (complete == 1).then_some(fingerprint),
            sources,
        })
    }
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.split_off(..8)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_pinned() {
        let golden = b"\x01\x01\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x04oslo";
        let record = RingRecord {
            complete_for: Some(258),
            sources: ["oslo".to_owned()].into(),
        };

        assert_eq!(record.encode(), golden);
        assert_eq!(RingRecord::decode(golden), Some(record));
        assert_eq!(RingRecord::decode(&golden[..golden.len() - 1]), None);
        assert_eq!(RingRecord::decode(&[&[2], &golden[1..]].concat()), None);
    }
}
