//! Calls the system's resolver, and makes sure that it denies only names that do not exist.
//!
//! `getaddrinfo` asks the sources in `/etc/nsswitch.conf` in turn, and reports the failure of the last one. With Red Hat's
//! `hosts: files dns myhostname`, an outage of DNS therefore looks like an unknown name. So does a lack of descriptors on any system.

use dns_lookup::{AddrInfoHints, LookupErrorKind};
use machine::shortage::is_shortage;
use machine::{LookupError, LookupFailure};
use std::ffi::{CString, c_char, c_int, c_void};
use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;

/// The Internet class, and the record types A and AAAA (RFC 1035 and RFC 3596).
const CLASS_IN: c_int = 1;
const ADDRESS_TYPES: [c_int; 2] = [1, 28];
/// The values of `h_errno` for a name that does not exist, and for one without a record of the requested type.
const HOST_NOT_FOUND: c_int = 1;
const NO_DATA: c_int = 4;

/// The type of res_search(3).
type Search = unsafe extern "C" fn(*const c_char, c_int, c_int, *mut u8, c_int) -> c_int;

unsafe extern "C" {
    fn __h_errno_location() -> *mut c_int;
}

/// Resolves a name. This call blocks.
pub(super) fn resolve(name: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    let error = match get_addresses(name, port) {
        Ok(found) => return Ok(found),
        Err(error) => error,
    };
    match std::fs::read("/etc/nsswitch.conf").map(|text| hides_dns_failures(&String::from_utf8_lossy(&text)))
    {
        Err(cause) if is_shortage(&cause) => Err(system_error(cause)),
        Ok(true) if error.kind == LookupFailure::Denial && !is_denied_by_dns(name) => {
            Err(classify(dns_lookup::LookupError::new(libc::EAI_AGAIN)))
        }
        Ok(_) | Err(_) => Err(error),
    }
}

fn get_addresses(name: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    // SAFETY: the pointer refers to this thread's `errno`.
    unsafe { *libc::__errno_location() = 0 };
    let hints = AddrInfoHints { socktype: libc::SOCK_STREAM, ..AddrInfoHints::default() };
    let found =
        dns_lookup::getaddrinfo(Some(name), Some(&port.to_string()), Some(hints)).map_err(classify)?;
    Ok(found.flatten().map(|info| info.sockaddr).collect())
}

fn classify(error: dns_lookup::LookupError) -> LookupError {
    match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => LookupError::new(LookupFailure::Denial, error),
        LookupErrorKind::Memory => LookupError::new(LookupFailure::Shortage, error),
        _ => match io::Error::from(error) {
            // If glibc cannot open a socket, it reports a system error, but has already restored `errno`.
            error if error.raw_os_error() == Some(0) => {
                system_error(io::Error::from_raw_os_error(libc::EMFILE))
            }
            error => system_error(error),
        },
    }
}

/// Describes a lookup that has failed for a reason other than an answer of the resolver.
pub(super) fn system_error(error: io::Error) -> LookupError {
    LookupError::new(if is_shortage(&error) { LookupFailure::Shortage } else { LookupFailure::Outage }, error)
}

/// Whether a source that asks DNS servers is followed by another source. `resolve` is the source of systemd-resolved.
fn hides_dns_failures(nsswitch: &str) -> bool {
    let mut lines = nsswitch.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    let Some((_, hosts)) = lines.rfind(|(database, _)| database.trim() == "hosts") else { return false };
    let outside_actions = hosts.split('[').map(|part| part.rsplit(']').next().unwrap_or(part));
    let sources: Vec<&str> = outside_actions.flat_map(str::split_whitespace).collect();
    sources
        .iter()
        .rposition(|source| matches!(*source, "dns" | "resolve"))
        .is_some_and(|at| at + 1 < sources.len())
}

/// Whether DNS itself, with its search domains, answers that the name has no address. An address shows that an outage has just ended.
fn is_denied_by_dns(name: &str) -> bool {
    static SEARCH: LazyLock<Option<Search>> = LazyLock::new(find_search);
    let (Some(search), Ok(name)) = (*SEARCH, CString::new(name)) else { return true };
    let mut answer = [0_u8; 2048];
    for kind in ADDRESS_TYPES {
        // SAFETY: `name` ends with NUL, the call writes at most `answer.len()` bytes, and `h_errno` belongs to this thread.
        let (length, failure) = unsafe {
            let length = search(name.as_ptr(), CLASS_IN, kind, answer.as_mut_ptr(), answer.len() as c_int);
            (length, *__h_errno_location())
        };
        match (usize::try_from(length), failure) {
            (Err(_), HOST_NOT_FOUND) => return true,
            (Err(_), NO_DATA) => {}
            // The answer may consist of an alias whose target has no address.
            (Ok(length), _) if answer.get(..length).and_then(|all| has_record(all, kind)) == Some(false) => {}
            (Ok(_) | Err(_), _) => return false,
        }
    }
    true
}

/// Whether a response to one question answers with a record of this type (RFC 1035, section 4.1). Returns `None` if it is malformed.
fn has_record(response: &[u8], kind: c_int) -> Option<bool> {
    let number = |at: usize| Some(u16::from_be_bytes(*response.get(at..)?.first_chunk()?));
    let after_name = |mut at: usize| loop {
        match *response.get(at)? {
            0 => return Some(at + 1),
            0xc0.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    };
    let mut at = after_name(12)? + 4;
    for _ in 0..number(6)? {
        at = after_name(at)?;
        if c_int::from(number(at)?) == kind {
            return Some(true);
        }
        at += 10 + usize::from(number(at + 8)?);
    }
    Some(false)
}

/// Finds `res_search` at run time, because glibc 2.34 has renamed it and moved it out of libresolv.
fn find_search() -> Option<Search> {
    // SAFETY: the names end with NUL, the library stays loaded, and both symbols have the type `Search`. If the library is missing, the
    // null handle is `RTLD_DEFAULT`.
    unsafe {
        let library = libc::dlopen(c"libresolv.so.2".as_ptr(), libc::RTLD_LAZY);
        let mut symbols =
            [c"res_search", c"__res_search"].into_iter().map(|name| libc::dlsym(library, name.as_ptr()));
        symbols
            .find(|symbol| !symbol.is_null())
            .map(|symbol| std::mem::transmute::<*mut c_void, Search>(symbol))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_classified_by_their_code() {
        let kind_of = |code| classify(dns_lookup::LookupError::new(code)).kind;
        assert_eq!([libc::EAI_NONAME, libc::EAI_NODATA].map(kind_of), [LookupFailure::Denial; 2]);
        assert_eq!([libc::EAI_AGAIN, libc::EAI_FAIL].map(kind_of), [LookupFailure::Outage; 2]);
        assert_eq!(system_error(io::Error::from_raw_os_error(libc::ENFILE)).kind, LookupFailure::Shortage);
    }

    #[test]
    fn an_alias_alone_is_no_address() {
        let response = |count: u8, records: &[u8]| {
            [b"\0\0\x81\x80\0\x01\0", &[count][..], b"\0\0\0\0\x03web\0\0\x01\0\x01", records].concat()
        };
        let alias = &b"\xc0\x0c\0\x05\0\x01\0\0\0\x05\0\x03\x01a\0"[..];
        let address = b"\x01a\0\0\x01\0\x01\0\0\0\x05\0\x04\x7f\0\0\x01";
        assert_eq!(has_record(&response(1, alias), 1), Some(false));
        assert_eq!(has_record(&response(2, &[alias, address].concat()), 1), Some(true));
        assert_eq!(has_record(&response(2, alias), 1), None);
    }

    #[test]
    fn only_a_source_after_dns_hides_its_failures() {
        for (sources, expected) in [
            ("files dns myhostname", true),
            ("files mdns4_minimal [NOTFOUND=return] dns\tmymachines # comment", true),
            ("dns[ NOTFOUND = return ]files", true),
            ("files resolve myhostname", true),
            ("files myhostname resolve [!UNAVAIL=return] dns", false),
            ("files dns [NOTFOUND=return] # myhostname", false),
            ("files myhostname", false),
        ] {
            let text = format!("#hosts: dns files\nhosts:  {sources}\nnetworks: files dns files\n");
            assert_eq!(hides_dns_failures(&text), expected, "{sources}");
        }
    }
}
