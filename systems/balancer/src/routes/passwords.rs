//! Password files in the format of Apache's `htpasswd`. A file is read for each check, so a change needs no reload.

use data_encoding::BASE64;
use machine::shortage::is_shortage;
use md5::{Digest as _, Md5};
use sha_crypt::{Params, sha256_crypt, sha512_crypt};
use sha1::Sha1;
use std::io;
use std::path::Path;
use web::files::links::{self, Purpose};
use wire::auth::is_same;

/// The size limit of a password file, which is enough for 50,000 users.
const FILE_KIB_MAX: u64 = 4096;
/// A longer password is wrong, as in libxcrypt. The cost of a crypt(3) hash grows with the length, which the client chooses.
const PASSWORD_BYTES_MAX: usize = 511;
/// This admits passlib's default of 656,000 rounds. The format allows a billion, which would occupy a thread for minutes.
const ROUNDS_MAX: u32 = 1_000_000;
const UNSUPPORTED: &str = "is not hashed with bcrypt, apr1, SHA-1, or SHA-2 with 1,000 to 1,000,000 rounds; set it again with `htpasswd -B`";

/// A name and a password from `Authorization: Basic`.
pub(crate) struct Credentials {
    pub(crate) user: Box<str>,
    pub(crate) password: Vec<u8>,
}

impl Credentials {
    /// Parses the value of `Authorization` (RFC 7617).
    pub(crate) fn parse(header: &[u8]) -> Option<Self> {
        let (scheme, encoded) = header.split_at_checked("Basic ".len())?;
        let mut decoded =
            BASE64.decode(encoded.trim_ascii()).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
        let password = decoded.split_off(decoded.iter().position(|byte| *byte == b':')? + 1);
        decoded.pop();
        let user = String::from_utf8(decoded)
            .ok()
            .filter(|user| !user.contains(char::is_control) && user.trim() == user)?;
        Some(Self { user: user.into(), password })
    }
}

/// Omits the password.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

enum Scheme<'a> {
    Bcrypt,
    Md5 { magic: &'static str, salt: &'a str },
    Sha1,
    Sha2(ShaHash<'a>),
}

/// A hash of the form `$5$[rounds=N$]SALT$DIGEST` for SHA-256, or with `$6$` for SHA-512.
struct ShaHash<'a> {
    is_sha512: bool,
    rounds: Params,
    salt: &'a str,
    digest: &'a str,
}

impl<'a> ShaHash<'a> {
    fn parse(hash: &'a str) -> Option<Self> {
        let (id, rounds, salt, digest) = match hash.splitn(6, '$').collect::<Vec<_>>()[..] {
            ["", id, salt, digest] => (id, 5000, salt, digest),
            ["", id, rounds, salt, digest] => {
                (id, rounds.strip_prefix("rounds=")?.parse().ok()?, salt, digest)
            }
            _ => return None,
        };
        let is_valid = matches!((id, digest.len()), ("5", 43) | ("6", 86)) && rounds <= ROUNDS_MAX;
        is_valid.then_some(Self { is_sha512: id == "6", rounds: Params::new(rounds).ok()?, salt, digest })
    }

    fn is_of(&self, password: &[u8]) -> bool {
        let digest = if self.is_sha512 {
            sha512_crypt(password, self.salt.as_bytes(), self.rounds).to_vec()
        } else {
            sha256_crypt(password, self.salt.as_bytes(), self.rounds).to_vec()
        };
        // Each group of the output takes one byte from each third of the digest. The two variants rotate the groups in opposite directions.
        let third = digest.len() / 3;
        let step = if self.is_sha512 { 1 } else { 2 };
        let groups =
            (0..third).flat_map(|group| (0..3).map(move |place| group + (group * step + place) % 3 * third));
        let order: Vec<usize> = groups.chain((3 * third..digest.len()).rev()).collect();
        is_same(encode(&digest, &order).as_bytes(), self.digest.as_bytes())
    }
}

impl<'a> Scheme<'a> {
    fn of(hash: &'a str) -> Option<Self> {
        let md5 = |magic| Some(Self::Md5 { magic, salt: hash.strip_prefix(magic)?.split_once('$')?.0 });
        match hash {
            _ if hash.parse::<bcrypt::HashParts>().is_ok() => Some(Self::Bcrypt),
            _ if hash.starts_with("{SHA}") => Some(Self::Sha1),
            _ => md5("$apr1$").or_else(|| md5("$1$")).or_else(|| ShaHash::parse(hash).map(Self::Sha2)),
        }
    }
}

/// Checks that every line of a password file is usable.
///
/// # Errors
/// Returns a message that names the line.
pub fn validate_password_file(file: &Path) -> Result<(), String> {
    let text = read(file).map_err(|error| error.to_string())?;
    match entries(&text).find(|(_, user, hash)| is_undecodable(user) || Scheme::of(hash).is_none()) {
        Some((line, user, hash)) if is_undecodable(user) || is_undecodable(hash) => {
            Err(format!("{} (line {line}): the text is not UTF-8; save it as UTF-8", file.display()))
        }
        Some((line, _, "")) => Err(format!("{} (line {line}): expected NAME:HASH", file.display())),
        Some((line, user, _)) => {
            Err(format!("{} (line {line}): the password of {user} {UNSUPPORTED}", file.display()))
        }
        None => Ok(()),
    }
}

/// Returns the user's hash if the password is right. If that hash is `known_hash`, which an earlier call has returned for the same
/// credentials, it is not computed again.
pub(crate) fn verify(
    file: &Path,
    login: &Credentials,
    known_hash: Option<&str>,
) -> io::Result<Option<Box<str>>> {
    let text = read(file)?;
    // A line that was added in another encoding after the file was validated locks out only its own user.
    let is_wanted = |user: &str| *user == *login.user && !is_undecodable(user);
    let Some((_, user, hash)) = entries(&text).find(|(_, user, _)| is_wanted(user)) else {
        // An unknown name takes as long as a wrong password, so that the delay does not reveal which names exist.
        std::hint::black_box(entries(&text).next().map(|(_, _, hash)| is_hash_of(hash, &login.password)));
        return Ok(None);
    };
    let is_right = known_hash == Some(hash)
        || is_hash_of(hash, &login.password).ok_or_else(|| {
            io::Error::other(format!("{}: the password of {user} {UNSUPPORTED}", file.display()))
        })?;
    Ok(is_right.then(|| hash.into()))
}

fn read(file: &Path) -> io::Result<String> {
    let bytes = match links::read(file, Purpose::Configure, FILE_KIB_MAX) {
        Ok(bytes) => bytes,
        Err(error) if is_shortage(&error) => return Err(error),
        Err(error) => return Err(io::Error::other(format!("cannot read {}: {error}", file.display()))),
    };
    // A file that was made by concatenating other files can have a byte order mark at the start of each part.
    Ok(encoding_rs::UTF_8.decode(&bytes).0.replace("\r\n", "\n").replace("\n\u{feff}", "\n"))
}

fn is_undecodable(field: &str) -> bool {
    field.contains([char::REPLACEMENT_CHARACTER, '\0'])
}

/// Returns the line number, the name and the hash of each entry.
fn entries(text: &str) -> impl Iterator<Item = (usize, &str, &str)> {
    let lines = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(number, line)| {
        let mut fields = line.split(':').map(str::trim);
        (number, fields.next().unwrap_or_default(), fields.next().unwrap_or_default())
    })
}

fn is_hash_of(hash: &str, password: &[u8]) -> Option<bool> {
    let computed = match Scheme::of(hash)? {
        Scheme::Bcrypt => return Some(bcrypt::verify(password, hash).unwrap_or(false)),
        Scheme::Md5 { .. } | Scheme::Sha2(_) if password.len() > PASSWORD_BYTES_MAX => return Some(false),
        Scheme::Sha2(hash) => return Some(hash.is_of(password)),
        Scheme::Md5 { magic, salt } => md5_crypt(password, magic, salt),
        Scheme::Sha1 => format!("{{SHA}}{}", BASE64.encode(&Sha1::digest(password))),
    };
    Some(is_same(computed.as_bytes(), hash.as_bytes()))
}

/// Computes the MD5-based crypt(3), which is the default of `htpasswd`.
fn md5_crypt(password: &[u8], magic: &str, salt: &str) -> String {
    const OUTPUT_ORDER: [usize; 16] = [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];
    let alternate = Md5::digest([password, salt.as_bytes(), password].concat());
    let mut first = [password, magic.as_bytes(), salt.as_bytes()].concat();
    first.extend(alternate.iter().cycle().take(password.len()));
    let length_bits = (0..usize::BITS - password.len().leading_zeros()).map(|bit| password.len() >> bit & 1);
    first.extend(length_bits.map(|bit| if bit == 1 { 0 } else { password[0] }));
    let mut digest = Md5::digest(first);
    for round in 0..1000 {
        let (start, end) = if round % 2 == 1 { (password, &digest[..]) } else { (&digest[..], password) };
        let salt = if round % 3 == 0 { "" } else { salt };
        let middle = if round % 7 == 0 { &[] } else { password };
        digest = Md5::digest([start, salt.as_bytes(), middle, end].concat());
    }
    format!("{magic}{salt}${}", encode(&digest, &OUTPUT_ORDER))
}

/// Returns the bytes of a digest in this order, in the Base64 variant of crypt(3).
fn encode(digest: &[u8], order: &[usize]) -> String {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut hash = String::new();
    for group in order.chunks(3) {
        let bits = group.iter().fold(0, |bits, index| bits << 8 | usize::from(digest[*index]));
        hash.extend((0..=group.len()).map(|digit| char::from(ALPHABET[bits >> (6 * digit) & 63])));
    }
    hash
}
