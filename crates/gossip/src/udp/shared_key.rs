//! Encrypts datagrams with XChaCha20-Poly1305, whose nonces are long enough to be random.

use std::{fmt, io};

use chacha20poly1305::aead::{Aead, Generate, KeyInit};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};

/// The key of a cluster.
pub(super) struct SharedKey(XChaCha20Poly1305);

impl SharedKey {
    pub(super) fn new(key: [u8; 32]) -> Self {
        SharedKey(XChaCha20Poly1305::new(&key.into()))
    }

    /// Returns a nonce, followed by the encrypted bytes.
    pub(super) fn seal(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = XNonce::try_generate().map_err(|error| io::Error::other(error.to_string()))?;
        let sealed = self.0.encrypt(&nonce, plain);
        let sealed = sealed.map_err(|_| io::ErrorKind::InvalidInput)?;
        Ok([&nonce[..], &sealed].concat())
    }

    pub(super) fn open(&self, datagram: &[u8]) -> io::Result<Vec<u8>> {
        let parts = datagram.split_first_chunk::<24>();
        let plain = parts.and_then(|(nonce, rest)| self.0.decrypt(&(*nonce).into(), rest).ok());
        plain.ok_or_else(|| io::Error::other("not encrypted with this node's key"))
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedKey").finish_non_exhaustive()
    }
}
