//! Encrypts datagrams with XChaCha20-Poly1305, whose nonces are long enough to be random.

use std::{fmt, io};

use chacha20poly1305::aead::{Aead, Generate, KeyInit};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};

/// A key of a cluster.
#[derive(PartialEq, Eq)]
pub(super) struct SharedKey([u8; 32]);

impl SharedKey {
    pub(super) fn new(key: [u8; 32]) -> Self {
        SharedKey(key)
    }

    /// Returns a nonce, followed by the encrypted bytes.
    pub(super) fn seal(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = XNonce::try_generate().map_err(|error| io::Error::other(error.to_string()))?;
        let sealed = self.cipher().encrypt(&nonce, plain);
        let sealed = sealed.map_err(|_| io::ErrorKind::InvalidInput)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// Returns `None` unless the datagram is intact and was sealed with this key.
    pub(super) fn open(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = datagram.split_first_chunk::<24>()?;
        self.cipher().decrypt(&(*nonce).into(), sealed).ok()
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&self.0.into())
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedKey").finish_non_exhaustive()
    }
}
