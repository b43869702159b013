//! Encrypts secrets and the URLs of webhooks before they are proposed, so that no log entry or snapshot contains them.
//!
//! The cipher is XChaCha20-Poly1305, with a key that is derived from the cluster key. The nonce is an HMAC of the name and the value. Equal
//! inputs therefore have equal ciphertexts, which keeps a repeated submission or `scheduler apply` idempotent. The ciphertexts reveal only
//! whether two inputs are equal.

use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use data_encoding::BASE64;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use wire::cluster_auth::Key;

const NONCE_BYTES: usize = 24;

/// Encrypts `value`, and binds the result to `name`. Returns Base64 text.
pub(crate) fn seal(key: Option<&Key>, name: &str, value: &str) -> Result<String, &'static str> {
    let key = key.ok_or(
        "secrets and webhooks are encrypted with the cluster key: start all nodes with the same --key-file",
    )?;
    let digest = derive(key, &["nonce", name, value]);
    let nonce = digest.first_chunk::<NONCE_BYTES>().expect("a digest is longer than a nonce");
    let sealed = cipher(key).encrypt(nonce.into(), Payload { msg: value.as_bytes(), aad: name.as_bytes() });
    Ok(BASE64.encode(&[&nonce[..], &sealed.expect("a request is shorter than the cipher's limit")].concat()))
}

/// Decrypts a result of [`seal`]. Returns `None` if the key or the name differs, or the text has been changed.
pub(crate) fn open(key: Option<&Key>, name: &str, sealed: &str) -> Option<String> {
    let bytes = BASE64.decode(sealed.as_bytes()).ok()?;
    let (nonce, msg) = bytes.split_first_chunk::<NONCE_BYTES>()?;
    String::from_utf8(cipher(key?).decrypt(nonce.into(), Payload { msg, aad: name.as_bytes() }).ok()?).ok()
}

fn cipher(key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&derive(key, &["cipher"]).into())
}

/// Returns the HMAC of `parts`. The parts are joined with NUL bytes, so only the last part may itself contain a NUL byte.
fn derive(key: &Key, parts: &[&str]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(&key.storage_seed()).expect("HMAC takes keys of every length");
    mac.chain_update(parts.join("\0")).finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_with_its_key_and_name() {
        let [key, other] = [[1; 32], [2; 32]].map(|bytes| Key::new(&bytes));
        let sealed = seal(key.as_ref(), "A", "value").expect("there is a key");
        assert_eq!(open(key.as_ref(), "A", &sealed).as_deref(), Some("value"));
        assert_eq!(open(other.as_ref(), "A", &sealed), None);
        assert_eq!(open(key.as_ref(), "B", &sealed), None);
        assert_eq!(open(key.as_ref(), "A", &sealed[..8]), None);
        let second = seal(key.as_ref(), "A", "other").expect("there is a key");
        assert_ne!(sealed[..NONCE_BYTES], second[..NONCE_BYTES], "different values need different nonces");
    }
}
