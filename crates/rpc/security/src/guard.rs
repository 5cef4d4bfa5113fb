//! Authentication and authorization: identifies a caller by its certificate or token, and decides
//! whether it may send a request.
//!
//! A gateway cannot check tokens, so it passes the caller on to a node in headers, the
//! *credential*. A certificate is *denied* if the cluster has revoked it by its serial number.

use std::pin::Pin;
use std::sync::Arc;

use dynamokv_api::{ErrorKind, Failure, Reason};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::access::{CALLER_HEADER, SERIALS_HEADER, TOKEN_HEADER, bearer, naming, token_in};
use crate::failures::Failures;
use crate::presented::DENIED;
use crate::refusals::unknown;
use crate::{Access, Caller, Credentials, Identity, Protocol, Role, ServerStream, TlsMode, Tokens};

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Nothing, as the probes of a load balancer.
    Nothing,
    /// Any identity. Keys are checked later, by the store that is given the [`Access`].
    Identity,
    /// An identity with a role, for all keys.
    Role(Role),
}

/// The rules of one server: the certificates that it uses, and which callers must identify
/// themselves.
#[derive(Debug, Clone)]
pub struct Guard {
    /// The own certificates; without them there is no TLS.
    pub credentials: Option<Arc<Credentials>>,
    /// Whether nodes must use TLS, and have the role `node`.
    pub nodes: TlsMode,
    /// Whether clients must use TLS and identify themselves.
    pub clients: TlsMode,
    /// Checks tokens. A gateway has none, and forwards tokens to nodes.
    pub tokens: Option<Arc<Tokens>>,
    /// Failed attempts by address. Clones share them.
    pub attempts: Attempts,
}

/// Limits how fast an address can try certificates and tokens.
#[derive(Debug, Clone, Default)]
pub struct Attempts(Arc<Failures>);

impl Attempts {
    pub(crate) fn record(&self, caller: &Caller, success: bool) {
        match caller.address().map(|address| address.ip()) {
            Some(address) if success => self.0.forget(address),
            Some(address) => self.0.record(address),
            None => {}
        }
    }

    /// Waits if this address has failed too often.
    pub async fn wait(&self, caller: &Caller) {
        let address = caller.address().map(|address| address.ip());
        if let Some(delay) = address.and_then(|address| self.0.delay(address)) {
            tokio::time::sleep(delay).await;
        }
    }
}

impl Default for Guard {
    /// Everything is allowed.
    fn default() -> Self {
        Self {
            credentials: None,
            nodes: TlsMode::Off,
            clients: TlsMode::Off,
            tokens: None,
            attempts: Attempts::default(),
        }
    }
}

impl Guard {
    /// Checks callers by these tokens and denied certificates. Connections to servers that use the
    /// same [`Credentials`] refuse those certificates too.
    #[must_use]
    pub fn with_tokens(self, tokens: Arc<Tokens>) -> Self {
        if let Some(credentials) = &self.credentials {
            credentials.tokens.get_or_init(|| Arc::clone(&tokens));
        }
        let tokens = Some(tokens);
        Self { tokens, ..self }
    }

    /// Returns whether TLS is used, and [fails](Credentials::has_expired) for all callers.
    pub fn has_expired(&self) -> bool {
        let credentials = self.credentials.as_ref();
        !self.is_open() && credentials.is_some_and(|own| own.has_expired())
    }

    /// Returns whether TLS is used, and fails for all callers because the certificate lacks the
    /// extended key usage serverAuth.
    pub fn lacks_server_auth(&self) -> bool {
        self.credentials
            .as_ref()
            .is_some_and(|own| own.lacks_server_auth())
    }

    /// Returns whether there is nothing to check.
    pub fn is_open(&self) -> bool {
        self.nodes == TlsMode::Off && self.clients == TlsMode::Off
    }

    /// Wraps an accepted connection.
    pub fn accept<S>(&self, stream: S, protocol: Protocol, caller: Caller) -> ServerStream<S>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let credentials = self.credentials.clone();
        ServerStream::new(stream, credentials, protocol, caller, self.attempts.clone())
    }

    /// Checks a request. `header` returns a header of the request.
    ///
    /// # Errors
    /// Says what is missing. A refusal of the kind `NotApplied` is no fault of the caller.
    pub fn check<'a>(
        &self,
        caller: &Caller,
        header: impl Fn(&'static str) -> Option<&'a str> + Copy,
        need: Need,
    ) -> Result<Access, Failure> {
        let mode = match need {
            Need::Nothing => return Ok(Access::default()),
            Need::Role(Role::Node) => self.nodes,
            _ => self.clients,
        };
        if mode == TlsMode::Off {
            return Ok(Access::default());
        }
        // `unknown` makes the refusal of a caller without a valid identity.
        if mode == TlsMode::Required && !caller.is_encrypted() {
            return Err(unknown(
                "this port requires TLS: set `secret-file`, `tls-cert`, or `tls-ca` and a token",
            ));
        }

        // Identify the caller, and record the attempt, so that guessing is slowed down.
        let identified = self.identify(caller, header);
        match &identified {
            // This node cannot check tokens yet, which is no fault of the caller.
            Err(failure) if failure.kind == ErrorKind::NotApplied => {}
            Err(_) => self.attempts.record(caller, false),
            Ok(_) if header(TOKEN_HEADER).is_some() => self.attempts.record(caller, true),
            Ok(_) => {}
        }

        // Check that its identity meets the need.
        let access = identified?;
        match (&access.identity, need) {
            (Some(identity), Need::Role(role)) if !identity.has_for_all(role) => {
                Err(lacks(identity, role))
            }
            // A token that a gateway only passes on has no identity yet. The node checks it.
            (None, _) if mode == TlsMode::Required && access.credential.is_none() => Err(unknown(
                "the caller has no valid identity: use a certificate of the cluster that states a role, or a token",
            )),
            _ => Ok(access),
        }
    }

    /// Returns a future that completes when the token in a header is not valid any more; `None` if
    /// this server does not check tokens.
    pub fn ended(&self, header: &str) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        let token = token_in(header)?.to_owned();
        let tokens = Arc::clone(self.tokens.as_ref()?);
        Some(Box::pin(tokens.ended(token)))
    }

    /// Returns a future that completes when the caller of a client's request, which was
    /// [checked](Self::check), loses its access: its token ends, or the certificate that a gateway
    /// has named is denied. [`certificate_ended`](Self::certificate_ended) follows that of the
    /// connection itself.
    pub fn revoked<'a>(
        &self,
        header: impl Fn(&'static str) -> Option<&'a str>,
    ) -> Pin<Box<dyn Future<Output = Failure> + Send>> {
        let tokens = self.tokens.clone().filter(|_| self.clients != TlsMode::Off);
        let token = header(TOKEN_HEADER).and_then(token_in).map(str::to_owned);
        let serials = header(SERIALS_HEADER).map(str::to_owned);

        Box::pin(async move {
            match (tokens, token, serials) {
                (Some(tokens), Some(token), _) => {
                    tokens.ended(token).await;
                    unknown("the token is not valid any more")
                }
                (Some(tokens), None, Some(serials)) => {
                    let is_denied = || serials.split(',').any(|serial| tokens.denies(serial));
                    let mut denials = tokens.denials.subscribe();
                    while !is_denied() && denials.changed().await.is_ok() {}
                    unknown(DENIED)
                }
                _ => std::future::pending().await,
            }
        })
    }

    /// Returns the name of the caller that a request claims to come from, if that is not the one of
    /// the connection's certificate. It is for the audit event of a refusal.
    pub fn claimed_name<'a>(
        &self,
        caller: &Caller,
        header: impl Fn(&'static str) -> Option<&'a str>,
    ) -> Option<String> {
        if let Some(token) = header(TOKEN_HEADER) {
            return self.tokens.as_ref()?.name(token_in(token)?);
        }
        caller.certificate().filter(|own| own.has(Role::Gateway))?;
        Some(forwarded(header(CALLER_HEADER)?).ok()?.name().to_owned())
    }

    fn identify<'a>(
        &self,
        caller: &Caller,
        header: impl Fn(&'static str) -> Option<&'a str>,
    ) -> Result<Access, Failure> {
        let serial = caller.presented().map(|of| of.number.as_str());
        self.check_serials(serial)?;

        // A token comes first, then the caller that a gateway names, then the certificate.
        let (identity, credential) = if let Some(token) = header(TOKEN_HEADER) {
            let token = token_in(token);
            let token =
                token.ok_or_else(|| unknown("authorization: must be `Bearer` and a token"))?;
            match &self.tokens {
                Some(tokens) => (Some(Arc::new(tokens.identify(token)?)), None),
                None => (None, Some(bearer(token))),
            }
        } else {
            match (header(CALLER_HEADER), caller.certificate()) {
                (Some(named), Some(gateway)) if gateway.has(Role::Gateway) => {
                    let identity = forwarded(named)?;
                    let before = header(SERIALS_HEADER);
                    self.check_serials(before.into_iter().flat_map(|all| all.split(',')))?;
                    // A further gateway passes the name on, and adds the serial number of the one
                    // before it.
                    let credential = self.tokens.is_none().then(|| {
                        let serials: Vec<_> = before.into_iter().chain(serial).collect();
                        naming(&identity, Some(serials.join(",")))
                    });
                    (Some(Arc::new(identity)), credential)
                }
                // Only a gateway may name a caller. Ignoring the name would run the request with
                // the sender's own roles, which may exceed those of the caller.
                (Some(_), Some(other)) => return Err(lacks(other, Role::Gateway)),
                // Only a gateway has no `tokens`, and it must name the caller to the nodes.
                (_, own) if self.tokens.is_none() => (own.cloned(), caller.credential()),
                (_, own) => (own.cloned(), None),
            }
        };

        Ok(Access {
            caller: caller.clone(),
            identity,
            credential,
        })
    }

    fn check_serials<'a>(&self, serials: impl IntoIterator<Item = &'a str>) -> Result<(), Failure> {
        match &self.tokens {
            Some(tokens) if serials.into_iter().any(|serial| tokens.denies(serial)) => {
                Err(unknown(DENIED))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the caller that a gateway names. It keeps only the roles `read` and `write`, so that a
/// gateway cannot claim the rights of a node or an operator.
fn forwarded(named: &str) -> Result<Identity, Failure> {
    let wrong = |error: crate::Error| unknown(format!("{CALLER_HEADER}: {error}"));
    Ok(named.parse::<Identity>().map_err(wrong)?.for_keys())
}

fn lacks(identity: &Identity, role: Role) -> Failure {
    let limited = if identity.has(role) {
        " for all keys"
    } else {
        ""
    };
    let above = if role == Role::Maintain {
        "`operate` or "
    } else {
        ""
    };
    let name = identity.name();
    let role = role.name();
    let message = format!("{name} does not have the role {above}`{role}`{limited}");
    Failure::new(ErrorKind::Denied, Reason::Denied, message)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use super::*;
    use crate::{Token, TokenRecord};

    fn caller(identity: Option<&str>) -> Caller {
        let caller = Caller::default();
        caller.set_encrypted(identity.map(|text| text.parse().unwrap()));
        caller
    }

    fn guard(mode: TlsMode) -> Guard {
        Guard {
            nodes: mode,
            clients: mode,
            tokens: Some(Arc::default()),
            ..Guard::default()
        }
    }

    #[test]
    fn each_caller_gets_what_its_role_allows() {
        use Need::{Identity, Nothing, Role as Has};
        let plain = Caller::default();
        let nobody = caller(None);
        let reader = caller(Some("r read"));
        let limited = caller(Some("l write/carts"));
        let operator = caller(Some("o operate"));
        let node = caller(Some("n node"));
        let table = [
            (&plain, Nothing, ""),
            (&plain, Identity, "requires TLS"),
            (&plain, Has(Role::Node), "requires TLS"),
            (&nobody, Identity, "no valid identity"),
            (&nobody, Has(Role::Node), "no valid identity"),
            (&reader, Identity, ""),
            (
                &reader,
                Has(Role::Operate),
                "r does not have the role `operate`",
            ),
            (&reader, Has(Role::Node), "r does not have the role `node`"),
            (
                &limited,
                Has(Role::Write),
                "l does not have the role `write` for all keys",
            ),
            (&operator, Has(Role::Operate), ""),
            (
                &operator,
                Has(Role::Node),
                "o does not have the role `node`",
            ),
            (&node, Has(Role::Node), ""),
            (&node, Has(Role::Operate), ""),
        ];
        for (caller, need, reason) in table {
            let checked = guard(TlsMode::Required).check(caller, |_| None, need);
            let given = checked.map_or_else(|denied| denied.message, |_| String::new());
            assert!(
                given.contains(reason) && given.is_empty() == reason.is_empty(),
                "{need:?}: {given}"
            );
            assert!(guard(TlsMode::Off).check(caller, |_| None, need).is_ok());
        }
        // While the parties change over, only those that identify themselves are checked.
        let optional = guard(TlsMode::Optional);
        assert!(optional.check(&plain, |_| None, Has(Role::Node)).is_ok());
        assert!(optional.check(&reader, |_| None, Has(Role::Node)).is_err());
    }

    #[test]
    fn tokens_identify_until_they_are_revoked_or_expire() {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs();
        let guard = guard(TlsMode::Required);
        let tokens = guard.tokens.clone().unwrap();
        let token = Token::create(7).unwrap();
        let foreign = Token::create(8).unwrap();
        let record = |expires_s, hash| TokenRecord {
            id: token.id(),
            identity: "shop write/carts".parse().unwrap(),
            expires_s,
            hash,
        };
        let check = |token: &str| {
            let header = format!("Bearer {token}");
            let of = |name| (name == TOKEN_HEADER).then_some(header.as_str());
            let checked = guard.check(&caller(None), of, Need::Identity);
            checked
                .map(|access| access.identity().unwrap().to_string())
                .map_err(|denied| denied.message)
        };
        tokens.replace(7, []);
        assert_eq!(check(token.secret()).unwrap_err(), "the token is unknown");
        tokens.replace(7, [record(now + 60, Some(token.hash()))]);
        assert_eq!(check(token.secret()).unwrap(), "shop write/carts");
        assert_eq!(
            check(foreign.secret()).unwrap_err(),
            "the token belongs to another cluster"
        );
        let cut = check(&token.secret()[..30]).unwrap_err();
        assert!(cut.contains("incomplete"), "{cut}");
        tokens.replace(7, [record(now - 1, Some(token.hash()))]);
        assert_eq!(check(token.secret()).unwrap_err(), "the token has expired");
        tokens.replace(7, [record(now + 60, None)]);
        assert_eq!(check(token.secret()).unwrap_err(), "the token was revoked");
    }

    #[tokio::test(start_paused = true)]
    async fn a_revoked_token_ends_what_it_had_begun() {
        let tokens: Arc<Tokens> = Arc::default();
        let token = Token::create(7).unwrap();
        let far = TokenRecord {
            id: token.id(),
            identity: "shop write".parse().unwrap(),
            expires_s: 9_999_999_999,
            hash: Some(token.hash()),
        };
        tokens.replace(7, [far.clone()]);
        let mut ended = std::pin::pin!(Arc::clone(&tokens).ended(token.secret().to_owned()));
        let early = tokio::time::timeout(Duration::from_secs(1), &mut ended).await;
        assert!(early.is_err());
        tokens.replace(7, [TokenRecord { hash: None, ..far }]);
        ended.await;
    }

    #[tokio::test(start_paused = true)]
    async fn access_lasts_until_a_restored_token_is_revoked_or_a_named_certificate_is_denied() {
        let guard = guard(TlsMode::Required);
        let tokens = guard.tokens.clone().unwrap();
        let token = Token::create(7).unwrap();
        let restored = TokenRecord {
            id: token.id(),
            identity: "shop read".parse().unwrap(),
            expires_s: 9_999_999_999,
            hash: Some(token.hash()),
        };

        let bearer = format!("Bearer {}", token.secret());
        for (header, value) in [(TOKEN_HEADER, bearer.as_str()), (SERIALS_HEADER, "a1,b2")] {
            tokens.replace(8, [restored.clone()]);
            tokens.deny(["c3".to_owned()]);
            let mut revoked = guard.revoked(|name| (name == header).then_some(value));
            let early = tokio::time::timeout(Duration::from_secs(1), &mut revoked).await;
            assert!(early.is_err(), "{header}");

            tokens.replace(8, []);
            tokens.deny(["b2".to_owned()]);
            assert_eq!(revoked.await.reason, Reason::Unauthenticated);
        }
    }

    #[test]
    fn only_a_gateway_names_other_callers_and_only_for_keys() {
        let guard = guard(TlsMode::Required);
        let named = |by: &str, named: &'static str| {
            let of = |name| (name == CALLER_HEADER).then_some(named);
            let checked = guard.check(&caller(Some(by)), of, Need::Identity);
            checked.map_or_else(
                |denied| denied.message,
                |access| access.identity().unwrap().to_string(),
            )
        };
        assert_eq!(named("gw gateway", "shop write/carts"), "shop write/carts");
        assert_eq!(
            named("gw gateway", "thief node operate maintain read"),
            "thief read"
        );
        assert_eq!(
            named("shop write", "reader read"),
            "shop does not have the role `gateway`"
        );
    }
}
