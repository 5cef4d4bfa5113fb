//! What a connection remembers of the certificate that the other side has presented, and the future
//! that ends the connection when that certificate expires or is *denied* (revoked by its serial
//! number). TLS itself checks a certificate only in the handshake.

use std::future::pending;
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;

use crate::certificate::certificate_info;
use crate::{Caller, CertificateInfo, CertificateRole, Guard, audit, serial_number};

/// What a connection keeps of the other side's certificates after the handshake.
#[derive(Debug)]
pub(crate) struct Presented {
    /// The first certificate. Its `not_after` is the earliest of its own and those of the further
    /// certificates that are still valid.
    pub(crate) info: CertificateInfo,
    /// Its serial number, in the form that the list of denied certificates uses.
    pub(crate) number: String,
    /// Whether a further certificate has expired. That need not be a fault, since the peer may have
    /// sent one that its chain does not need.
    pub(crate) has_expired_link: bool,
}

impl Presented {
    pub(crate) fn of(chain: &[CertificateDer<'_>], roles: &[CertificateRole]) -> Option<Self> {
        let (first, rest) = chain.split_first()?;
        let mut info = certificate_info(first, roles).ok()?;
        let now = SystemTime::now();
        let mut has_expired_link = false;
        for link in rest.iter().flat_map(|link| certificate_info(link, &[])) {
            if link.not_after < now {
                has_expired_link = true;
            } else {
                info.not_after = info.not_after.min(link.not_after);
            }
        }
        Some(Self {
            number: serial_number(&info.serial).unwrap_or_default(),
            info,
            has_expired_link,
        })
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.info.not_after < SystemTime::now()
    }
}

impl Guard {
    /// Returns a future that completes when the certificate of `caller` expires or is denied. The
    /// server must close the connection then.
    ///
    /// `retire` is called 5 s before the certificate of either side expires. The server then ends
    /// the connection as it does at a stop, so that the client makes a new one, with the
    /// certificates that have replaced these.
    pub fn certificate_ended<R: FnOnce()>(
        &self,
        caller: Caller,
        retire: R,
    ) -> impl Future<Output = ()> + use<R> {
        // Subscribed at once, so that no denial falls between the first request and the watch.
        let tokens = self.tokens.clone();
        let denials = tokens.map(|tokens| (tokens.denials.subscribe(), tokens));

        async move {
            let handshake = caller.handshake().await;
            let presented = handshake.presented.as_ref();
            let not_after = presented.map(|presented| presented.info.not_after);

            let retired = async {
                let ends = not_after.into_iter().chain(handshake.own_not_after);
                let early = ends.filter_map(|end| end.checked_sub(RETIRE_BEFORE));
                // A connection made within those last seconds is not retired, or a client without a
                // new certificate would reconnect in a loop.
                until(early.filter(|at| *at > SystemTime::now()).min()).await;
                retire();
                pending().await
            };

            let denied = async {
                if let Some(((mut changes, tokens), presented)) = denials.zip(presented) {
                    // With an earlier denial, the connection stays, and each request is told why
                    // it is refused.
                    while changes.changed().await.is_ok() {
                        if tokens.denies(&presented.number) {
                            return;
                        }
                    }
                }
                pending().await
            };

            let reason = tokio::select! {
                biased;
                () = denied => DENIED,
                () = until(not_after) => "the certificate has expired",
                never = retired => never,
            };
            audit(&caller, None, None, "connection", reason);
        }
    }
}

/// Completes at a time of the wall clock; never without one.
async fn until(time: Option<SystemTime>) {
    let Some(time) = time else {
        return pending().await;
    };
    while let Ok(left) = time.duration_since(SystemTime::now()) {
        tokio::time::sleep(left.min(CLOCK_LOOK_EVERY)).await;
    }
}

pub(crate) const DENIED: &str = "the certificate is denied";
/// As long as a server that stops gives its requests.
const RETIRE_BEFORE: Duration = Duration::from_secs(5);
/// The wall clock is read again at this interval, since a timer does not notice when it is set.
const CLOCK_LOOK_EVERY: Duration = Duration::from_secs(60);
