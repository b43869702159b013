//! The AES-GCM cipher suites of TLS 1.3, with an encrypter that writes straight into the caller's buffer.
//!
//! rustls copies each record to an allocation of its own, encrypts it there, and copies it again. It has no way to pass a buffer to an
//! encrypter, so [`seal_into`] lends one through a thread-local variable, and rustls gets an empty record back. rustls still keeps the
//! sequence numbers and updates the keys.

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, Algorithm, Nonce, TlsProtocolId, TlsRecordSealingKey};
use rustls::crypto::aws_lc_rs::cipher_suite::{TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384};
use rustls::crypto::cipher::{
    self, AeadKey, Iv, MessageDecrypter, MessageEncrypter, OutboundChunks, OutboundOpaqueMessage,
    OutboundPlainMessage, PrefixedPayload, Tls13AeadAlgorithm, UnsupportedOperationError, make_tls13_aad,
};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::{
    ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion, SupportedCipherSuite, Tls13CipherSuite,
};
use std::cell::{Cell, RefCell};
use std::sync::LazyLock;

/// For fewer bytes, the copies cost no more than lending a buffer.
pub(crate) const LENT_BYTES_MIN: usize = 1024;
/// The most application data that a record can carry (RFC 8446, section 5.1).
const RECORD_DATA_MAX: usize = 16 * 1024;
const TAG_BYTES: usize = 16;
const APPLICATION_DATA: u8 = 23;
/// The empty record that rustls writes in place of each record that went to the lent buffer.
const PLACEHOLDER: [u8; 5] = [APPLICATION_DATA, 3, 3, 0, 0];

static CIPHERS: [AesGcm; 2] = [
    AesGcm { suite: &TLS13_AES_128_GCM_SHA256, algorithm: &AES_128_GCM },
    AesGcm { suite: &TLS13_AES_256_GCM_SHA384, algorithm: &AES_256_GCM },
];

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static IS_LENT: Cell<bool> = const { Cell::new(false) };
}

/// Keeps the caller's buffer in `BUFFER` until it is dropped.
struct Loan<'a>(&'a mut Vec<u8>);

impl<'a> Loan<'a> {
    fn new(buffer: &'a mut Vec<u8>) -> Self {
        BUFFER.with_borrow_mut(|lent| std::mem::swap(lent, buffer));
        IS_LENT.set(true);
        Self(buffer)
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        IS_LENT.set(false);
        BUFFER.with_borrow_mut(|lent| std::mem::swap(lent, self.0));
    }
}

/// Appends the records for `length` bytes of application data. `encrypt` passes those bytes to rustls, and appends the output of rustls to
/// its argument. The connection's cipher suite must be [one of this module](is_replaced).
pub(crate) fn seal_into(
    records: &mut Vec<u8>,
    length: usize,
    encrypt: impl FnOnce(&mut Vec<u8>) -> Result<(), String>,
) -> Result<(), String> {
    let start = records.len();
    let count = length.div_ceil(RECORD_DATA_MAX);
    records.reserve(length + count * (PLACEHOLDER.len() + 1 + TAG_BYTES));
    let mut output = Vec::new();
    let loan = Loan::new(records);
    encrypt(&mut output)?;
    drop(loan);
    let (key_updates, placeholders) = output.split_at(output.len() - count * PLACEHOLDER.len());
    assert!(
        placeholders.chunks(PLACEHOLDER.len()).all(|record| record == PLACEHOLDER),
        "rustls writes its own records before the application data"
    );
    if !key_updates.is_empty() {
        records.splice(start..start, key_updates.iter().copied());
    }
    Ok(())
}

pub(crate) fn is_replaced(suite: SupportedCipherSuite) -> bool {
    CIPHERS.iter().any(|cipher| cipher.suite.suite() == suite.suite())
}

/// Returns the default cryptography of rustls, with the ciphers of this module.
pub(crate) fn provider() -> CryptoProvider {
    static REPLACEMENTS: LazyLock<[Tls13CipherSuite; 2]> = LazyLock::new(|| {
        CIPHERS.each_ref().map(|cipher| {
            let original = cipher.original();
            Tls13CipherSuite {
                aead_alg: cipher,
                common: CipherSuiteCommon { ..original.common },
                ..*original
            }
        })
    });
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    for suite in &mut provider.cipher_suites {
        if let Some(replacement) = REPLACEMENTS.iter().find(|other| other.common.suite == suite.suite()) {
            *suite = replacement.into();
        }
    }
    provider
}

struct AesGcm {
    suite: &'static SupportedCipherSuite,
    algorithm: &'static Algorithm,
}

impl AesGcm {
    fn original(&self) -> &'static Tls13CipherSuite {
        self.suite.tls13().expect("both suites belong to TLS 1.3")
    }
}

impl Tls13AeadAlgorithm for AesGcm {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        let key = TlsRecordSealingKey::new(self.algorithm, TlsProtocolId::TLS13, key.as_ref());
        Box::new(Encrypter { key: key.expect("the key has the length `key_len`"), iv })
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        self.original().aead_alg.decrypter(key, iv)
    }

    fn key_len(&self) -> usize {
        self.algorithm.key_len()
    }

    fn extract_keys(&self, _: AeadKey, _: Iv) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

struct Encrypter {
    /// This kind of key refuses to use a nonce twice.
    key: TlsRecordSealingKey,
    iv: Iv,
}

impl MessageEncrypter for Encrypter {
    fn encrypt(
        &mut self,
        message: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let length = message.payload.len() + 1 + TAG_BYTES;
        let header = make_tls13_aad(length);
        let nonce = Nonce::assume_unique_for_key(cipher::Nonce::new(&self.iv, sequence).0);
        let sealed = match (message.typ, &message.payload) {
            (ContentType::ApplicationData, OutboundChunks::Single(data)) if IS_LENT.get() => BUFFER
                .with_borrow_mut(|records| {
                    records.extend_from_slice(&header);
                    self.key.seal_out_of_place_append(
                        nonce,
                        Aad::from(header),
                        data,
                        &[APPLICATION_DATA],
                        records,
                    )
                })
                .map(|()| PrefixedPayload::with_capacity(0)),
            (kind, chunks) => {
                let mut payload = PrefixedPayload::with_capacity(length);
                payload.extend_from_chunks(chunks);
                payload.extend_from_slice(&[kind.into()]);
                self.key.seal_in_place_append_tag(nonce, Aad::from(header), &mut payload).map(|()| payload)
            }
        };
        let payload = sealed.map_err(|_| Error::EncryptError)?;
        Ok(OutboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, payload))
    }

    /// rustls uses this length only to check that its output has room for application data.
    fn encrypted_payload_len(&self, length: usize) -> usize {
        if IS_LENT.get() { 0 } else { length + 1 + TAG_BYTES }
    }
}
