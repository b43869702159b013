//! Tests which key exchange a handshake uses, and how many round trips it takes.

use reactor::tls::{Provider as _, Purpose, Stream};
use rustls::HandshakeKind::{Full, FullWithHelloRetryRequest};
use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, Connection, HandshakeKind, NamedGroup, RootCertStore, ServerConfig,
    ServerConnection,
};
use std::io::Write as _;
use std::process::Command;
use std::sync::Arc;
use tls::{Credentials, TlsConfig};

type Group = &'static dyn SupportedKxGroup;

/// Sends keys for this many of the client's groups.
#[derive(Debug)]
struct First(usize);

impl KeyShareSelector for First {
    fn select_key_shares(&self, _: Option<usize>, _: &[Group]) -> KeyShareSelection {
        (0..self.0).fold(KeyShareSelection::new(), KeyShareSelection::with)
    }
}

pub(crate) struct Site {
    pub(crate) ours: Arc<Credentials>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl Site {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let words = "req -x509 -newkey ed25519 -nodes -subj /CN=site -addext subjectAltName=DNS:site \
                     -addext basicConstraints=CA:FALSE -keyout key -out cert";
        Command::new("openssl").args(words.split(' ')).current_dir(&folder).output().unwrap();
        let [cert, key] = ["cert", "key"].map(|name| folder.path().join(name));
        let mut config = TlsConfig::with_certificate(&cert, &key);
        config.dial.as_mut().unwrap().ca = Some(cert.clone());
        Self {
            ours: Credentials::load(config).unwrap(),
            certificate: CertificateDer::from_pem_file(cert).unwrap(),
            key: PrivateKeyDer::from_pem_file(key).unwrap(),
        }
    }

    pub(crate) fn client_config(&self, crypto: impl Into<Arc<CryptoProvider>>) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        let builder =
            ClientConfig::builder_with_provider(crypto.into()).with_safe_default_protocol_versions();
        builder.unwrap().with_root_certificates(roots).with_no_client_auth()
    }

    fn client(&self, groups: &[Group], keys: &'static First, record_bytes: Option<usize>) -> Connection {
        let mut config = self.client_config(provider(groups));
        config.kx_selector = keys;
        config.max_fragment_size = record_bytes;
        ClientConnection::new(config.into(), "site".try_into().unwrap()).unwrap().into()
    }
}

fn provider(groups: &[Group]) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups: groups.to_vec(), ..default_provider() })
}

pub(crate) fn output_of(peer: &mut Connection) -> Vec<u8> {
    let mut records = Vec::new();
    while peer.write_tls(&mut records).unwrap() > 0 {}
    records
}

/// Completes a handshake, and checks that a message of several records arrives. Our side gets its input in pieces of `piece_bytes`.
fn connect(
    mut ours: Box<dyn Stream>,
    mut peer: Connection,
    piece_bytes: usize,
) -> (NamedGroup, HandshakeKind) {
    let message = b"0123456789".repeat(if piece_bytes == 1 { 20 } else { 4000 });
    peer.writer().write_all(&message).unwrap();
    let mut received = Vec::new();
    for _ in 0..4 {
        let mut reply = Vec::new();
        ours.decrypt(&mut [], &mut received, &mut reply).unwrap();
        for piece in output_of(&mut peer).chunks_mut(piece_bytes) {
            ours.decrypt(piece, &mut received, &mut reply).unwrap();
        }
        let mut unread = &reply[..];
        while !unread.is_empty() {
            peer.read_tls(&mut unread).unwrap();
            peer.process_new_packets().unwrap();
        }
    }
    assert!(received == message);
    (peer.negotiated_key_exchange_group().unwrap().name(), peer.handshake_kind().unwrap())
}

#[test]
fn server_prefers_post_quantum_and_otherwise_accepts_the_key_that_was_sent() {
    let site = Site::new();
    for (groups, keys, group, kind) in [
        ([X25519, SECP256R1, SECP384R1], &First(1), X25519, Full),
        ([SECP256R1, X25519, SECP384R1], &First(1), SECP256R1, Full),
        ([SECP384R1, X25519, SECP256R1], &First(1), SECP384R1, Full),
        ([SECP256R1, X25519, SECP384R1], &First(2), X25519, Full),
        ([X25519, SECP384R1, SECP256R1], &First(2), SECP384R1, Full),
        ([X25519, X25519MLKEM768, SECP384R1], &First(2), X25519MLKEM768, Full),
        ([X25519, X25519MLKEM768, SECP384R1], &First(1), X25519MLKEM768, FullWithHelloRetryRequest),
        ([X25519, SECP256R1, SECP384R1], &First(0), SECP384R1, FullWithHelloRetryRequest),
    ] {
        for (record_bytes, piece_bytes) in [(None, 20_000), (None, 1), (Some(64), 100)] {
            let client = site.client(&groups, keys, record_bytes);
            let found = connect(site.ours.begin(Purpose::Accept).unwrap(), client, piece_bytes);
            assert_eq!(found, (group.name(), kind), "{groups:?} {keys:?} {record_bytes:?} {piece_bytes}");
        }
    }
}

#[test]
fn client_needs_one_round_trip_with_any_group() {
    for group in [X25519MLKEM768, X25519, SECP256R1, SECP384R1] {
        let Site { ours, certificate, key } = Site::new();
        let builder =
            ServerConfig::builder_with_provider(provider(&[group])).with_safe_default_protocol_versions();
        let config = builder.unwrap().with_no_client_auth().with_single_cert(vec![certificate], key).unwrap();
        let server = ServerConnection::new(config.into()).unwrap();
        assert_eq!(
            connect(ours.begin(Purpose::Dial(&machine::Tls::new("site"))).unwrap(), server.into(), 5000),
            (group.name(), Full)
        );
    }
}

#[test]
fn damaged_hello_never_opens_a_connection() {
    let site = Site::new();
    let hello = output_of(&mut site.client(&[X25519, SECP384R1], &First(1), None));
    for (position, byte) in (0..hello.len()).flat_map(|position| [(position, 0), (position, 255)]) {
        let mut damaged = hello.clone();
        damaged[position] = byte;
        let mut server = site.ours.begin(Purpose::Accept).unwrap();
        let status = server.decrypt(&mut damaged, &mut Vec::new(), &mut Vec::new());
        assert!(matches!(status, Err(_) | Ok(reactor::tls::Status::Handshaking)));
    }
}
