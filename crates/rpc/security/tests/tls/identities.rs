//! Names and roles, in texts and in certificates.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dynamokv_security::{
    Authority, Caller, CertificateRole, Credentials, Files, Guard, Identity, Lifetime, Need, Role,
    TlsMode, Token, TokenRecord, Tokens, serial_number,
};

#[test]
fn roles_include_those_below_them() {
    let table = [
        ("read", "read"),
        ("write", "read write"),
        ("maintain", "maintain"),
        ("operate", "maintain operate"),
        ("gateway", "gateway"),
        ("node", "read write maintain operate gateway node"),
    ];
    for (role, included) in table {
        let role: Role = role.parse().unwrap();
        let all = Role::EVERY
            .iter()
            .copied()
            .filter(|other| role.includes(*other));
        let all: Vec<_> = all.map(Role::name).collect();
        assert_eq!(all.join(" "), included);
    }
}

#[test]
fn a_grant_is_limited_to_its_keyspace_and_prefix() {
    let identity: Identity = "shop write/carts/eu- read/stock".parse().unwrap();
    let table = [
        (Role::Write, "carts", "eu-1", true),
        (Role::Read, "carts", "eu-", true),
        (Role::Write, "carts", "eu", false),
        (Role::Write, "carts", "", false),
        (Role::Read, "stock", "", true),
        (Role::Write, "stock", "a", false),
        (Role::Read, "other", "eu-1", false),
    ];
    for (role, keyspace, key, allowed) in table {
        let has = identity.has_for_key(role, keyspace, key.as_bytes());
        assert_eq!(has, allowed, "{role:?} {keyspace} {key}");
    }
    assert!(identity.has(Role::Write) && !identity.has(Role::Operate));
}

#[test]
fn invalid_texts_are_refused_with_a_reason() {
    for (text, reason) in [
        ("", "a name has"),
        ("two/parts read", "a name has"),
        ("shop admin", "unknown role"),
        ("shop operate/carts", "only `read` and `write`"),
        ("shop read/Carts", "a keyspace has"),
        ("shop read/", "a keyspace has"),
    ] {
        let error = text.parse::<Identity>().unwrap_err().to_string();
        assert!(error.contains(reason), "{text:?}: {error}");
    }
    for wrong in ["n1", "*=node", "a.*.b=node", "=node", "n1=admin"] {
        assert!(wrong.parse::<CertificateRole>().is_err(), "{wrong}");
    }
}

/// Returns the identity of a new certificate, as a node with these roles for DNS names sees it.
fn certified(identity: &str, host: &str, roles: &[&str]) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let lifetime = Lifetime {
        now: SystemTime::now(),
        valid_for: Duration::from_secs(3_600),
    };
    let authority = Authority::create(directory.path(), lifetime).unwrap();
    let identity = identity.parse().unwrap();
    let issued = authority.issue(&identity, &[host.to_owned()], lifetime);
    let roles = roles.iter().map(|role| role.parse().unwrap()).collect();
    let files = Files::with_certificate(issued.unwrap().certificate, None, None);
    let credentials = Credentials::load(files.with_roles(roles)).unwrap();
    credentials.identity().map(|identity| identity.to_string())
}

#[test]
fn no_certificate_replaces_the_files_of_the_authority() {
    let directory = tempfile::tempdir().unwrap();
    let lifetime = Lifetime {
        now: SystemTime::now(),
        valid_for: Duration::from_secs(3_600),
    };
    let authority = Authority::create(directory.path(), lifetime).unwrap();

    for identity in ["ca read", "CA read"] {
        let issued = authority.issue(&identity.parse().unwrap(), &[], lifetime);
        let error = issued.unwrap_err().to_string();
        assert!(error.contains("authority has this name"), "{error}");
    }
}

#[test]
fn a_certificate_states_an_identity_or_gets_one_by_its_dns_name() {
    let all = "shop read write/carts write/carts/eu%20%2F%FF";
    assert_eq!(certified(all, "shop", &["shop=node"]).as_deref(), Some(all));
    for (host, identity) in [
        ("n1.kv.example", Some("n1.kv.example node")),
        ("kv.example", None),
        ("n1.kv.example.org", None),
    ] {
        let seen = certified("nameless", host, &["*.KV.example=node", "other=read"]);
        assert_eq!(seen.as_deref(), identity, "{host}");
    }
}

#[test]
fn serial_numbers_are_read_as_tools_print_them() {
    for text in ["A0B", "0a0b", "serial=0A0B\n", "00:0a:0B", "0xa0b"] {
        assert_eq!(serial_number(text).unwrap(), "a0b", "{text}");
    }
    assert_eq!(serial_number("00").unwrap(), "0");
    for wrong in ["", "serial=", ":", "shop", "-1", "a b", &"f".repeat(65)] {
        assert!(serial_number(wrong).is_err(), "{wrong}");
    }
}

fn record(token: &Token) -> TokenRecord {
    TokenRecord {
        id: token.id(),
        identity: "shop write".parse().unwrap(),
        expires_s: 9_999_999_999,
        hash: Some(token.hash()),
    }
}

#[test]
fn a_change_of_one_token_leaves_the_others() {
    let all: Vec<Token> = (0..1_000).map(|_| Token::create(7).unwrap()).collect();
    let tokens = Tokens::default();
    tokens.apply(7, all.iter().map(|token| (token.id(), Some(record(token)))));
    let revoked = TokenRecord {
        hash: None,
        ..record(&all[1])
    };
    tokens.apply(7, [(all[0].id(), None), (all[1].id(), Some(revoked))]);
    let refused = all
        .iter()
        .filter_map(|token| tokens.check(token.secret()).err());
    let refused: Vec<String> = refused.collect();
    assert_eq!(refused, ["the token is unknown", "the token was revoked"]);
}

#[test]
fn the_scheme_of_a_token_has_any_case() {
    let token = Token::create(7).unwrap();
    let tokens = Arc::<Tokens>::default();
    tokens.replace(7, [record(&token)]);
    let guard = Guard {
        clients: TlsMode::Optional,
        ..Guard::default().with_tokens(tokens)
    };
    for (scheme, is_accepted) in [("bearer ", true), ("BEARER  ", true), ("Basic ", false)] {
        let value = format!("{scheme}{}", token.secret());
        let header = |name| (name == "authorization").then_some(value.as_str());
        let checked = guard.check(&Caller::default(), header, Need::Role(Role::Write));
        assert_eq!(checked.is_ok(), is_accepted, "{scheme}");
    }
}

#[test]
fn a_gateway_names_only_roles_that_every_release_knows() {
    let caller = Caller::default();
    caller.set_encrypted("shop maintain read".parse().ok());
    let gateway = Guard {
        clients: TlsMode::Required,
        ..Guard::default()
    };
    let access = gateway.check(&caller, |_| None, Need::Identity).unwrap();
    let named: Vec<String> = access.headers().map(|(_, value)| value).collect();
    assert_eq!(named, ["shop read"]);
}
