//! Reads certificates and keys from PEM files. Every error names the file and, where possible, the fix.

use crate::certificate;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

/// The maximum size of a file in MiB. A bundle of all public certificate authorities has about 0.2 MiB.
const FILE_MIB_MAX: u64 = 16;
/// The first byte of every certificate or key in binary form.
const DER_SEQUENCE: u8 = 0x30;

/// Reads a certificate chain and its key. The certificate that matches the key is moved to the front of the chain.
pub(crate) fn read_certified_key(chain_file: &Path, key_file: &Path) -> Result<CertifiedKey, String> {
    let mut chain = read_certificates(chain_file)?;
    let key = read_key(key_file)?;
    let public_key = key.public_key();
    let matches_key = |der: &CertificateDer<'_>| {
        certificate::parse(der).is_ok_and(|parsed| public_key.as_deref() == Some(parsed.public_key().raw))
    };
    let position = chain.iter().position(matches_key).ok_or_else(|| {
        format!(
            "the private key in {} does not match the certificate in {}",
            key_file.display(),
            chain_file.display()
        )
    })?;
    chain[..=position].rotate_right(1);
    Ok(CertifiedKey::new(chain, key))
}

/// Reads the certificates of a file, or of all PEM files in a directory. Fails if there is no certificate.
pub(crate) fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let Ok(entries) = path.read_dir() else { return read_certificates(path) };
    let files = entries.flatten().map(|entry| entry.path()).filter(|file| file.is_file());
    let all: Vec<_> = files.filter_map(|file| read_certificates(&file).ok()).flatten().collect();
    if all.is_empty() {
        return Err(format!("the directory {} contains no PEM certificate", path.display()));
    }
    Ok(all)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read_text(path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|error| malformed(path, &error))?;
    let problem = if all.iter().any(|der| certificate::parse(der).is_err()) {
        "contains a damaged certificate"
    } else if !all.is_empty() {
        return Ok(all);
    } else if text.contains("PRIVATE KEY-----") {
        "contains a private key, but no certificate"
    } else if text.contains("CERTIFICATE REQUEST-----") {
        "contains a signing request, but no certificate"
    } else {
        "contains no certificate in PEM format, which begins with -----BEGIN CERTIFICATE-----"
    };
    Err(format!("{} {problem}", path.display()))
}

fn read_key(path: &Path) -> Result<Arc<dyn SigningKey>, String> {
    let text = read_text(path)?;
    let name = path.display();
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(format!(
            "the private key in {name} is encrypted; remove its passphrase with: openssl pkey -in {name} -out plain.key"
        ));
    }
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound => format!("{name} contains no private key in PEM format"),
        error => malformed(path, &error),
    })?;
    any_supported_type(&key).map_err(|_| {
        format!("the private key in {name} is not supported: use RSA with 2,048 to 8,192 bits, ECDSA P-256, P-384 or P-521, or Ed25519")
    })
}

fn malformed(path: &Path, error: &pem::Error) -> String {
    let problem = match error {
        pem::Error::MissingSectionEnd { .. } => "its END line is missing, so it may be truncated",
        pem::Error::IllegalSectionStart { .. } => "its BEGIN line must end with five dashes and a line break",
        _ => "the text between BEGIN and END is not valid Base64",
    };
    format!("{} is not a valid PEM file: {problem}", path.display())
}

/// Reads a file as text, and repairs the formatting problems that editors and `cat` introduce.
fn read_text(path: &Path) -> Result<String, String> {
    let name = path.display();
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take((FILE_MIB_MAX << 20) + 1).read_to_end(&mut bytes));
    if read.map_err(|error| format!("cannot read {name}: {error}"))? as u64 > FILE_MIB_MAX << 20 {
        return Err(format!("{name} is larger than {FILE_MIB_MAX} MiB, which is too large for a PEM file"));
    }
    if bytes.first() == Some(&DER_SEQUENCE) && str::from_utf8(&bytes).is_err() {
        return Err(format!("{name} is in a binary format (DER or PKCS#12): convert it to PEM with openssl"));
    }
    // PEM is ASCII. Dropping all other bytes removes byte order marks, and turns UTF-16 into ASCII.
    let text: String = bytes.into_iter().filter(|byte| matches!(byte, 1..0x80)).map(char::from).collect();
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect())
}
