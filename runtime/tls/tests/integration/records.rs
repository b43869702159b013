//! Tests that rustls can read the records that we encrypt.

use crate::key_exchange::{Site, output_of};
use reactor::tls::{Provider as _, Purpose, Stream};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::cipher_suite::{
    TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384,
    TLS13_CHACHA20_POLY1305_SHA256,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConnection, Connection, SupportedCipherSuite};
use std::io::Read as _;

fn connect(site: &Site, suite: SupportedCipherSuite) -> (Box<dyn Stream>, Connection) {
    let config = site.client_config(CryptoProvider { cipher_suites: vec![suite], ..default_provider() });
    let mut peer =
        Connection::from(ClientConnection::new(config.into(), "site".try_into().unwrap()).unwrap());
    peer.set_buffer_limit(None);
    let mut ours = site.ours.begin(Purpose::Accept).unwrap();
    for _ in 0..2 {
        let mut reply = Vec::new();
        ours.decrypt(&mut output_of(&mut peer), &mut Vec::new(), &mut reply).unwrap();
        plaintext_of(&mut peer, &reply);
    }
    assert!(!peer.is_handshaking());
    (ours, peer)
}

fn plaintext_of(peer: &mut Connection, mut records: &[u8]) -> Vec<u8> {
    let mut plaintext = Vec::new();
    while !records.is_empty() {
        peer.read_tls(&mut records).unwrap();
        let start = plaintext.len();
        plaintext.resize(start + peer.process_new_packets().unwrap().plaintext_bytes_to_read(), 0);
        peer.reader().read_exact(&mut plaintext[start..]).unwrap();
    }
    plaintext
}

fn message(length: usize) -> Vec<u8> {
    (0..length).map(|position| (position % 251) as u8).collect()
}

#[test]
fn messages_of_all_lengths_survive_key_updates() {
    let site = Site::new();
    let lengths = [1, 1023, 2000, 1024, 5, 16_383, 16_384, 16_385, 32_768, 200_000];
    let messages = lengths.map(message);
    for suite in [
        TLS13_AES_128_GCM_SHA256,
        TLS13_AES_256_GCM_SHA384,
        TLS13_CHACHA20_POLY1305_SHA256,
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ] {
        let (mut ours, mut peer) = connect(&site, suite);
        let mut records = Vec::new();
        let mut expected = Vec::new();
        for (index, message) in messages.iter().chain(&messages).enumerate() {
            // The peer asks for our key update too, which must precede our next record.
            if index % 3 == 1 && suite.tls13().is_some() {
                peer.refresh_traffic_keys().unwrap();
                ours.decrypt(&mut output_of(&mut peer), &mut Vec::new(), &mut records).unwrap();
            }
            ours.encrypt(message, &mut records).unwrap();
            expected.extend_from_slice(message);
            // Every other message is appended to earlier records.
            if index % 2 == 1 {
                assert!(plaintext_of(&mut peer, &records) == expected, "{suite:?}, message {index}");
                records.clear();
                expected.clear();
            }
        }
    }
}
