//! The keys that encrypt gossip over UDP. They can be changed while the node runs.
//!
//! A datagram does not name its key, so the receiver tries each. Two nodes hear each other as long
//! as each has the primary key of the other.

use std::io;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::shared_key::SharedKey;
use crate::{Error, Result};

/// The shared keys of a [`UdpTransport`](crate::UdpTransport). The *primary* key encrypts what the
/// node sends, and all keys decrypt what it receives.
///
/// Clones share their keys, so keep one to change the keys of a running node. Keys are neither
/// gossiped nor saved: give them to each node, and again after a restart.
///
/// # Change the key of a cluster
///
/// Complete each of the three steps on all nodes before you begin the next. Then all nodes hear
/// each other throughout.
///
/// ```
/// use dynamokv_gossip::{Discovery, Keyring, UdpTransport};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let (old, new) = ([1; 32], [2; 32]);
/// let keys = Keyring::new(old);
/// let udp = UdpTransport::bind("127.0.0.1:0").await?;
/// let web = Discovery::builder("shop", "web").start(udp.with_keyring(keys.clone()))?;
///
/// keys.add(new)?; // 1. The node accepts both keys.
/// keys.set_primary(new)?; // 2. It sends with the new key.
/// keys.remove(old)?; // 3. It refuses the old key.
/// # Ok(())
/// # }
/// ```
///
/// A step can also be a rolling restart. Nodes then start with `Keyring::new(old)` and `add(new)`,
/// next with `Keyring::new(new)` and `add(old)`, and last with `Keyring::new(new)` alone.
#[derive(Clone, Debug)]
pub struct Keyring {
    /// Never empty. The first is the primary key.
    keys: Arc<RwLock<Vec<SharedKey>>>,
}

impl Keyring {
    /// Greatest number of keys. A datagram from a stranger costs one attempt with each.
    pub const KEYS_MAX: usize = 8;

    /// Creates a keyring with its primary key, which must be 32 random bytes.
    pub fn new(primary: [u8; 32]) -> Self {
        let keys = Arc::new(RwLock::new(vec![SharedKey::new(primary)]));
        Keyring { keys }
    }

    /// Accepts datagrams with this key too. Does nothing if the keyring has it.
    ///
    /// # Errors
    /// [`Error::TooLong`] for more than [`KEYS_MAX`](Self::KEYS_MAX) keys. Remove one first.
    pub fn add(&self, key: [u8; 32]) -> Result<()> {
        let key = SharedKey::new(key);
        let mut keys = self.write();
        if keys.contains(&key) {
            return Ok(());
        }

        if keys.len() == Self::KEYS_MAX {
            return Err(Error::TooLong {
                field: "keyring",
                given: keys.len() + 1,
                limit: Self::KEYS_MAX,
            });
        }
        keys.push(key);
        Ok(())
    }

    /// Encrypts with this key from now on. The previous primary key is still accepted.
    ///
    /// # Errors
    /// [`Error::Config`] if the keyring lacks the key. [Add](Self::add) it on all nodes first.
    pub fn set_primary(&self, key: [u8; 32]) -> Result<()> {
        let key = SharedKey::new(key);
        let mut keys = self.write();
        let found = keys.iter().position(|known| *known == key);
        let position = found.ok_or(Error::Config {
            field: "primary key",
            limit: "must be in the keyring; add it on all nodes first",
        })?;

        keys.swap(0, position);
        Ok(())
    }

    /// Refuses datagrams with this key from now on. Does nothing if the keyring lacks it.
    ///
    /// # Errors
    /// [`Error::Config`] for the primary key. [Set](Self::set_primary) another on all nodes first.
    pub fn remove(&self, key: [u8; 32]) -> Result<()> {
        let key = SharedKey::new(key);
        let mut keys = self.write();
        if keys[0] == key {
            return Err(Error::Config {
                field: "removed key",
                limit: "must not be the primary key; set another on all nodes first",
            });
        }

        keys.retain(|known| *known != key);
        Ok(())
    }

    pub(super) fn seal(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        self.read()[0].seal(plain)
    }

    pub(super) fn open(&self, datagram: &[u8]) -> io::Result<Vec<u8>> {
        let plain = self.read().iter().find_map(|key| key.open(datagram));
        plain.ok_or_else(|| io::Error::other("not encrypted with a key of this node"))
    }

    fn read(&self) -> RwLockReadGuard<'_, Vec<SharedKey>> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Vec<SharedKey>> {
        self.keys.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use chacha20poly1305::XChaCha20Poly1305;
    use chacha20poly1305::aead::{Aead, KeyInit};

    use super::*;

    const OLD: [u8; 32] = [171; 32];
    const NEW: [u8; 32] = [205; 32];

    fn after_steps(steps: usize) -> Keyring {
        let keys = Keyring::new(OLD);
        let change: [fn(&Keyring) -> Result<()>; 3] = [
            |keys| keys.add(NEW),
            |keys| keys.set_primary(NEW),
            |keys| keys.remove(OLD),
        ];
        for step in &change[..steps] {
            // A step that is repeated changes nothing.
            step(&keys).unwrap();
            step(&keys).unwrap();
        }
        keys
    }

    fn hears(receiver: &Keyring, sender: &Keyring) -> bool {
        let opened = receiver.open(&sender.seal(b"news").unwrap());
        opened.is_ok_and(|plain| plain == b"news")
    }

    #[test]
    fn two_nodes_hear_each_other_if_they_are_at_most_one_step_apart() {
        for ahead in 0..=3 {
            for behind in 0..=ahead {
                let first = after_steps(ahead);
                let second = after_steps(behind);
                let both_hear = hears(&first, &second) && hears(&second, &first);
                assert_eq!(both_hear, ahead - behind <= 1, "{ahead} and {behind}");
            }
        }
    }

    #[test]
    fn a_datagram_is_a_nonce_and_the_ciphertext_whatever_the_number_of_keys() {
        let keys = after_steps(1);

        let sent = keys.seal(b"news").unwrap();
        let (nonce, sealed) = sent.split_first_chunk::<24>().unwrap();
        let plain = XChaCha20Poly1305::new(&OLD.into()).decrypt(&(*nonce).into(), sealed);
        assert_eq!(plain.unwrap(), b"news");

        let sealed = XChaCha20Poly1305::new(&NEW.into()).encrypt(&(*nonce).into(), &b"reply"[..]);
        let received = [&nonce[..], &sealed.unwrap()].concat();
        assert_eq!(keys.open(&received).unwrap(), b"reply");
        for length in 0..received.len() {
            assert!(keys.open(&received[..length]).is_err());
        }
    }

    #[test]
    fn a_step_out_of_order_fails_and_changes_nothing() {
        let keys = Keyring::new(OLD);

        let unknown = keys.set_primary(NEW).unwrap_err().to_string();
        assert!(unknown.contains("add it"), "{unknown}");
        let in_use = keys.remove(OLD).unwrap_err().to_string();
        assert!(in_use.contains("must not be the primary key"), "{in_use}");

        assert!(hears(&Keyring::new(OLD), &keys));
        assert!(!hears(&keys, &Keyring::new(NEW)));
    }

    #[test]
    fn a_full_keyring_takes_no_further_key() {
        let keys = Keyring::new(OLD);
        for number in 1..Keyring::KEYS_MAX {
            keys.add([number as u8; 32]).unwrap();
        }

        assert!(keys.add(OLD).is_ok());
        let refused = keys.add(NEW);
        assert!(matches!(refused, Err(Error::TooLong { limit: 8, .. })));
    }

    #[test]
    fn debug_output_shows_no_key() {
        let shown = format!("{:?}", after_steps(1));
        assert!(!shown.contains("171") && !shown.contains("205"), "{shown}");
    }
}
