//! Certificates of another authority that a node or gateway cannot work with.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

use super::gateways::gateway_with;
use super::support::http;
use super::*;

/// An authority that writes any key usage.
struct Foreign {
    directory: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Foreign {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();

        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("ca.crt"), issuer.pem()).unwrap();
        Self { directory, issuer }
    }

    fn path(&self, role: &str) -> PathBuf {
        self.directory.path().join(format!("{role}.crt"))
    }

    /// Writes the files for a role, and returns the certificate as DER.
    fn issue(&self, role: &str, usages: &[ExtendedKeyUsagePurpose]) -> Vec<u8> {
        let uri = format!("dynamokv://n1/{role}").try_into().unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.extended_key_usages = usages.to_vec();

        let key = KeyPair::generate().unwrap();
        let signed = params.signed_by(&key, &self.issuer).unwrap();
        fs::write(self.path(role).with_extension("key"), key.serialize_pem()).unwrap();
        fs::write(self.path(role), signed.pem()).unwrap();
        signed.der().to_vec()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_server_auth_nodes_and_gateways_are_not_ready() {
    let foreign = Foreign::new();
    let is_ready_only_after_renewal = async |role, port: &str| {
        let (status, text) = http::get(port, "/readyz").await;
        assert!(
            status == 503 && text.contains("serverAuth"),
            "{role}: {text}"
        );

        foreign.issue(role, &[ServerAuth, ClientAuth]);
        eventually("it is ready", async || {
            http::get(port, "/readyz").await.0 == 200
        })
        .await;
    };

    foreign.issue("node", &[ClientAuth]);
    let node = single(foreign.path("node"), |_| {}).await;
    is_ready_only_after_renewal("node", node.running().admin_address().unwrap()).await;

    foreign.issue("gateway", &[ClientAuth]);
    let seeds = vec![node.address().to_owned()];
    let gateway = gateway_with(&Certificates::new(), seeds, |config| {
        config.tls_cert = Some(foreign.path("gateway"));
    })
    .await;
    is_ready_only_after_renewal("gateway", gateway.admin_address().unwrap()).await;
}

#[test]
fn an_unsupported_signature_is_refused_in_words() {
    /// The identifier of ECDSA with SHA-2, without its last byte, which is 4 for SHA-512.
    const ALGORITHM: [u8; 7] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];

    let foreign = Foreign::new();
    let mut der = foreign.issue("node", &[ServerAuth, ClientAuth]);
    for end in 0..der.len() {
        if der[..end].ends_with(&ALGORITHM) {
            der[end] = 4;
        }
    }
    let text = BASE64_STANDARD.encode(der);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    let path = foreign.path("node");
    fs::write(&path, pem).unwrap();

    let refusal = Credentials::load(Files::with_certificate(&path, None, None)).unwrap_err();
    assert!(
        refusal
            .to_string()
            .contains("unsupported algorithm; use ECDSA"),
        "{refusal}"
    );
}
