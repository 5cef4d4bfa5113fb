//! Servers and clients with all kinds of certificates, over streams in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dynamokv_security::{
    Attempts, Authority, Caller, CertificateInfo, ClientStream, Credentials, Files, Guard,
    Lifetime, Protocol, Role, SecuritySettings, ServerStream, TlsMode, Tokens, connect,
    serial_number,
};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use crate::tier::by_tier;

const DAY: Duration = Duration::from_secs(24 * 3_600);

fn lifetime() -> Lifetime {
    Lifetime {
        now: SystemTime::now(),
        valid_for: DAY,
    }
}

fn expired() -> Lifetime {
    Lifetime {
        now: SystemTime::now() - 2 * DAY,
        valid_for: DAY,
    }
}

struct Certificates(TempDir);

impl Certificates {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        Authority::create(directory.path(), lifetime()).unwrap();
        Self(directory)
    }

    fn issue(&self, identity: &str, hosts: &[&str], lifetime: Lifetime) -> PathBuf {
        let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let authority = Authority::open(self.0.path()).unwrap();
        let issued = authority.issue(&identity.parse().unwrap(), &hosts, lifetime);
        issued.unwrap().certificate
    }

    fn load(&self, identity: &str) -> Arc<Credentials> {
        load(&self.issue(identity, &[], lifetime()))
    }

    fn trusting(&self) -> Credentials {
        Credentials::load(Files::trusting(self.0.path().join("ca.crt"))).unwrap()
    }
}

fn load(certificate: &Path) -> Arc<Credentials> {
    Arc::new(Credentials::load(Files::with_certificate(certificate, None, None)).unwrap())
}

/// Connects, sends a byte in both directions, and returns the caller that the server saw.
async fn exchange(
    server: Option<Arc<Credentials>>,
    client: &Credentials,
    mode: TlsMode,
    role: Option<Role>,
) -> Result<(Caller, bool), String> {
    let (streams, mut accepted) = tokio::sync::mpsc::unbounded_channel::<DuplexStream>();
    let serving = async {
        let mut seen = None;
        while let Some(stream) = accepted.recv().await {
            let caller = Caller::default();
            let mut stream = ServerStream::new(
                stream,
                server.clone(),
                Protocol::Http2,
                caller.clone(),
                Attempts::default(),
            );
            // As a server for HTTP/2: it sends its settings first.
            if stream.write_all(b"\0\0\0\x04\0\0\0\0\0").await.is_err() {
                continue;
            }
            let _ = stream.flush().await;
            if stream.read_u8().await.is_ok_and(|byte| byte == b'P') {
                let _ = stream.write_all(b"!").await;
                let _ = stream.flush().await;
                seen = Some(caller);
            }
        }
        seen
    };
    let calling = async move {
        let open = || async {
            let (near, far) = duplex(1 << 16);
            streams.send(far).unwrap();
            Ok(near)
        };
        let mut stream = connect("n1.example:7070", client, mode, role, open).await?;
        stream.write_all(b"P").await?;
        stream.flush().await?;
        let mut answer = [0; 10];
        stream.read_exact(&mut answer).await?;
        assert_eq!(answer[9], b'!');
        Ok::<_, std::io::Error>(matches!(stream, ClientStream::Tls(_)))
    };
    let (seen, called) = tokio::join!(serving, calling);
    let encrypted = called.map_err(|error| error.to_string())?;
    Ok((seen.unwrap(), encrypted))
}

#[tokio::test]
async fn both_sides_learn_who_the_other_is() {
    let certificates = Certificates::new();
    let node = certificates.load("n1 node");
    let shop = certificates.load("shop write/carts");
    let (caller, encrypted) = exchange(
        Some(node.clone()),
        &shop,
        TlsMode::Required,
        Some(Role::Node),
    )
    .await
    .unwrap();
    assert!(encrypted && caller.is_encrypted());
    assert_eq!(
        caller.certificate().unwrap().to_string(),
        "shop write/carts"
    );

    let nameless = certificates.trusting();
    let (caller, _) = exchange(Some(node), &nameless, TlsMode::Required, None)
        .await
        .unwrap();
    assert!(caller.is_encrypted() && caller.certificate().is_none());
}

#[tokio::test]
async fn optional_tls_is_used_where_both_sides_support_it() {
    let certificates = Certificates::new();
    let node = certificates.load("n1 node");
    for (server, mode, encrypts) in [
        (Some(node.clone()), TlsMode::Optional, true),
        (None, TlsMode::Optional, false),
        (Some(node.clone()), TlsMode::Off, false),
        (None, TlsMode::Off, false),
    ] {
        let (caller, encrypted) = exchange(server, &node, mode, None).await.unwrap();
        assert_eq!((caller.is_encrypted(), encrypted), (encrypts, encrypts));
    }
    let error = exchange(None, &node, TlsMode::Required, None)
        .await
        .unwrap_err();
    assert_eq!(error, "the server does not use TLS");
}

#[tokio::test]
async fn strangers_get_an_error_that_says_why() {
    let ours = Certificates::new();
    let foreign = Certificates::new();
    let node = ours.load("n1 node");
    let shop = ours.load("shop write");
    // The authority of another cluster.
    let error = exchange(
        Some(foreign.load("n1 node")),
        &shop,
        TlsMode::Required,
        None,
    )
    .await;
    assert_eq!(
        error.unwrap_err(),
        "certificate of the server: it was not signed by a trusted authority, or is from another secret"
    );
    // Trusts this cluster, but has the certificate of another one.
    let certificate = foreign.issue("thief node", &[], lifetime());
    let both = foreign.0.path().join("both.crt");
    let authorities =
        [&ours, &foreign].map(|from| std::fs::read(from.0.path().join("ca.crt")).unwrap());
    std::fs::write(&both, authorities.concat()).unwrap();
    let files = Files::with_certificate(&certificate, None, Some(both));
    let thief = Credentials::load(files).unwrap();
    let error = exchange(Some(node.clone()), &thief, TlsMode::Required, None)
        .await
        .unwrap_err();
    assert!(
        error.contains("not signed by an authority that it trusts"),
        "{error}"
    );
    // A client that pretends to be a node.
    let error = exchange(Some(shop), &node, TlsMode::Required, Some(Role::Node))
        .await
        .unwrap_err();
    assert!(error.contains("certificate of the server"), "{error}");
    // A gateway has a server's certificate, but not the role.
    let gateway = ours.load("gw gateway");
    let error = exchange(Some(gateway), &node, TlsMode::Required, Some(Role::Node))
        .await
        .unwrap_err();
    assert!(error.contains("does not have the role `node`"), "{error}");
}

#[test]
fn unusable_files_are_refused_with_a_reason() {
    let ours = Certificates::new();
    let foreign = Certificates::new();
    let good = ours.issue("n1 node", &[], lifetime());
    let other = ours.issue("n2 node", &[], lifetime());
    let old = ours.issue("old node", &[], expired());
    let stranger = foreign.issue("n1 node", &[], lifetime());
    let client = foreign.issue("shop write", &[], lifetime());
    let authority = ours.0.path().join("ca.crt");
    let empty = ours.0.path().join("empty.crt");
    std::fs::write(&empty, "").unwrap();
    let key = |certificate: &Path| Some(certificate.with_extension("key"));
    for (certificate, key, authority, reason) in [
        (&good, key(&other), None, "key"),
        (
            &good,
            key(Path::new("missing.crt")),
            None,
            "missing.key: No such file",
        ),
        (&good, Some(authority.clone()), None, "no private key"),
        (&old, None, None, "old.crt: it has expired"),
        (
            &stranger,
            None,
            Some(authority.clone()),
            "not signed by a trusted authority",
        ),
        (
            &client,
            None,
            Some(authority.clone()),
            "not signed by a trusted authority",
        ),
        (&authority, None, None, "ca.crt: it is a CA certificate"),
        (&empty, key(&good), None, "empty.crt: has no certificate"),
        (
            &good,
            None,
            Some(empty.clone()),
            "empty.crt: has no certificate",
        ),
    ] {
        let files = Files::with_certificate(certificate, key, authority);
        let error = Credentials::load(files).unwrap_err().to_string();
        assert!(
            error.to_lowercase().contains(&reason.to_lowercase()),
            "{reason}: {error}"
        );
    }
}

fn wait_for(credentials: &Credentials, done: &dyn Fn() -> bool) {
    let until = std::time::Instant::now() + Duration::from_secs(60);
    while !done() {
        let problem = credentials.problem();
        assert!(std::time::Instant::now() < until, "{problem:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_new_certificate_is_used_soon_and_an_unusable_one_never() {
    let certificates = Certificates::new();
    let is = |node: &Credentials, text: &str| node.identity().unwrap().to_string() == text;
    let refuses = |node: &Credentials, reason: &str| {
        node.refused().is_some_and(|given| given.contains(reason))
    };

    // A node looks at its files once a second, so two nodes share each wait.
    let first = certificates.load("n1 node");
    let path = certificates.issue("n2 node", &[], lifetime());
    let second = load(&path);

    certificates.issue("n1 write", &[], lifetime());
    std::fs::remove_file(&path).unwrap();
    wait_for(&first, &|| is(&first, "n1 write"));
    wait_for(&second, &|| refuses(&second, "No such file"));
    assert!(is(&second, "n2 node"));

    certificates.issue("n1 node", &[], expired());
    certificates.issue("n2 write", &[], lifetime());
    wait_for(&first, &|| refuses(&first, "expired"));
    assert!(is(&first, "n1 write"));
    wait_for(&second, &|| is(&second, "n2 write"));
    assert_eq!(second.refused(), None);
}

#[cfg(unix)]
#[test]
fn only_the_owner_can_read_keys_and_no_authority_is_replaced() {
    use std::os::unix::fs::PermissionsExt;
    let certificates = Certificates::new();
    let key = certificates
        .issue("n1 node", &[], lifetime())
        .with_extension("key");
    for path in [key, certificates.0.path().join("ca.key")] {
        let mode = std::fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    let error = Authority::create(certificates.0.path(), lifetime()).unwrap_err();
    assert!(error.to_string().contains("exists"), "{error}");
}

#[test]
fn a_certificate_that_arrives_early_is_used_once_it_is_valid() {
    let certificates = Certificates::new();
    let credentials = load(&certificates.issue("n1 node", &[], lifetime()));
    // The authority dates a certificate back by an hour.
    let early = Lifetime {
        now: SystemTime::now() + Duration::from_secs(by_tier(3_602, 3_604)),
        valid_for: DAY,
    };
    certificates.issue("n1 write", &[], early);
    let is_used = || credentials.identity().unwrap().to_string() == "n1 write";
    wait_for(&credentials, &is_used);
    assert_eq!(credentials.problem(), None);
}

/// A root, an intermediate authority and the node `n1`, as other authorities have them.
struct Foreign {
    directory: TempDir,
    root: String,
    intermediate: (String, Issuer<'static, KeyPair>),
}

/// Valid since a year, and for so many seconds more.
fn params(name: &str, seconds: i64) -> CertificateParams {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let at = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = at(now) - 365 * DAY;
    params.not_after = at(now.saturating_add_signed(seconds));
    params
}

const YEAR_S: i64 = 365 * 24 * 3_600;

impl Foreign {
    fn new(root_s: i64, intermediate_s: i64) -> Self {
        let authority = |name, seconds| {
            let mut params = params(name, seconds);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            (params, KeyPair::generate().unwrap())
        };
        let (params, key) = authority("root", root_s);
        let root = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        let (params, key) = authority("intermediate", intermediate_s);
        let signed = params.signed_by(&key, &issuer).unwrap().pem();
        let directory = TempDir::new().unwrap();
        std::fs::write(directory.path().join("ca.crt"), &root).unwrap();
        let intermediate = (signed, Issuer::new(params, key));
        Self {
            directory,
            root,
            intermediate,
        }
    }

    fn issue(&self, role: &str, usages: &[ExtendedKeyUsagePurpose]) -> PathBuf {
        let mut params = params("n1", YEAR_S);
        let key = KeyPair::generate().unwrap();
        let uri = format!("dynamokv://n1/{role}").try_into().unwrap();
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.extended_key_usages = usages.to_vec();
        params.serial_number = Some(vec![0x8a, 0x0b].into());
        let (intermediate, issuer) = &self.intermediate;
        let chain = params.signed_by(&key, issuer).unwrap().pem() + intermediate;
        let path = self.directory.path().join("n1.crt");
        std::fs::write(path.with_extension("key"), key.serialize_pem()).unwrap();
        std::fs::write(&path, chain).unwrap();
        path
    }
}

const BOTH: &[ExtendedKeyUsagePurpose] = &[ServerAuth, ClientAuth];

fn of_node(certificate: PathBuf) -> (Guard, Arc<Credentials>) {
    let settings = SecuritySettings {
        certificate: Some(certificate),
        ..SecuritySettings::default()
    };
    let (guard, _) = settings.load_as(Role::Node).unwrap();
    let credentials = guard.credentials.clone().unwrap();
    (guard, credentials)
}

#[test]
fn a_renewal_that_a_node_cannot_work_with_is_not_used() {
    // A node looks at its files once a second, so each renewal has its own node.
    let renewed = [
        ("write", BOTH, "does not state the role `node`"),
        ("node", &[ServerAuth], "extended key usage clientAuth"),
        ("node", &[ClientAuth], "extended key usage serverAuth"),
    ]
    .map(|(role, usages, reason)| {
        let foreign = Foreign::new(YEAR_S, YEAR_S);
        let (_, node) = of_node(foreign.issue("node", BOTH));
        assert_eq!(node.problem(), None);
        foreign.issue(role, usages);
        (foreign, node, reason)
    });
    for (_foreign, node, reason) in renewed {
        let is_refused = || node.refused().is_some_and(|given| given.contains(reason));
        wait_for(&node, &is_refused);
        assert_eq!(node.identity().unwrap().to_string(), "n1 node");
    }

    // A node that starts has no other certificate to keep.
    let foreign = Foreign::new(YEAR_S, YEAR_S);
    let (_, started) = of_node(foreign.issue("node", &[ServerAuth]));
    let problem = started.problem().unwrap();
    assert_eq!(problem, "it lacks the extended key usage clientAuth");
}

#[test]
fn the_first_end_in_the_chain_counts() {
    let ten_days = 10 * 24 * 3_600 - 60;
    for (root_s, intermediate_s, left_s, problem) in [
        (ten_days, YEAR_S, ten_days, "its CA expires in 9 days"),
        (YEAR_S, ten_days, ten_days, "its chain expires in 9 days"),
        (-10, YEAR_S, 0, "its CA has expired"),
    ] {
        let foreign = Foreign::new(root_s, intermediate_s);
        // Of the same name, but it has not signed the chain.
        let both = Foreign::new(1, 1).root + &foreign.root;
        std::fs::write(foreign.directory.path().join("ca.crt"), both).unwrap();
        let (guard, node) = of_node(foreign.issue("node", BOTH));
        let left = node.expires_in().unwrap().as_secs().cast_signed();
        assert!((left_s - 600..=left_s).contains(&left), "{problem}: {left}");
        let given = node.problem().unwrap();
        assert!(given.ends_with(problem), "{given}");
        assert!(node.expires_soon() && !guard.has_expired());
    }

    // The node must load the chain before its end. If a slow machine misses that, it gets more
    // time.
    let loaded = [2, 4, 15, 60].into_iter().find_map(|seconds: u32| {
        let end = SystemTime::now() + Duration::from_secs(u64::from(seconds) - 1);
        let foreign = Foreign::new(YEAR_S, seconds.into());
        let settings = SecuritySettings {
            certificate: Some(foreign.issue("node", BOTH)),
            ..SecuritySettings::default()
        };
        let loaded = settings.load_as(Role::Node);
        (SystemTime::now() < end).then(|| (loaded.unwrap().0, foreign))
    });
    let (guard, _foreign) = loaded.unwrap();
    let node = guard.credentials.clone().unwrap();
    wait_for(&node, &|| guard.has_expired());
}

#[test]
fn byte_order_marks_are_ignored_and_an_encrypted_key_is_named() {
    let ours = Certificates::new();
    let other = Certificates::new();
    let path = ours.issue("n1 node", &[], lifetime());
    let key = path.with_extension("key");
    let authority = path.with_file_name("ca.crt");
    let marked = |path: &Path| format!("\u{feff}{}", std::fs::read_to_string(path).unwrap());
    let joined = marked(&other.0.path().join("ca.crt")) + &marked(&authority);
    std::fs::write(&authority, joined).unwrap();
    for file in [&path, &key] {
        std::fs::write(file, marked(file)).unwrap();
    }
    assert_eq!(load(&path).identity().unwrap().name(), "n1");

    let encrypted = marked(&key).replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    std::fs::write(&key, encrypted).unwrap();
    let error = Credentials::load(Files::with_certificate(path, None, None)).unwrap_err();
    assert!(error.to_string().contains("is encrypted"), "{error}");
}

#[tokio::test]
async fn a_node_sends_nothing_to_a_server_whose_certificate_is_denied() {
    let foreign = Foreign::new(YEAR_S, YEAR_S);
    let path = foreign.issue("node", BOTH);
    let serial = CertificateInfo::read(&path).unwrap().serial;
    assert_eq!(serial, "8A0B");
    let server = load(&path);
    let (guard, node) = of_node(path);
    let tokens: Arc<Tokens> = Arc::default();
    let _guard = guard.with_tokens(Arc::clone(&tokens));
    let open = || async {
        let (near, far) = duplex(1 << 16);
        let own = Some(Arc::clone(&server));
        let caller = Caller::default();
        let mut far = ServerStream::new(far, own, Protocol::Http2, caller, Attempts::default());
        tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
        Ok(near)
    };
    let connected = || connect("n1:7070", &node, TlsMode::Required, None, open);
    let mut stream = connected().await.unwrap();
    stream.write_all(b"data").await.unwrap();

    tokens.deny([serial_number(&serial).unwrap()]);
    let errors = [
        stream.write_all(b"data").await.err(),
        connected().await.err(),
    ];
    for error in errors.map(|error| error.unwrap().to_string()) {
        assert_eq!(error, "certificate of the server: it is denied");
    }
    assert_eq!(node.problem().unwrap(), "it is denied");
    tokens.deny([]);
    assert!(connected().await.is_ok());
}
