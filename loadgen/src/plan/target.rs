//! Parses the target: a scheme, an optional user and password, one or more addresses, and a path.

use super::addresses::resolve;
use super::http_request::HttpRequest;
use super::http_url::parse_authority;
use crate::options::{PasswordArgs, is_redis_scheme};
use reactor::ExitError;
use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use wire::http::decode;

pub(crate) const STATUS_UNREACHABLE: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// RESP2: GET, SET, DEL.
    Resp,
    /// The dht's framed text: get, put, rem.
    FramedText,
    /// HTTP/1.1 or HTTP/2.
    Http(Arc<HttpRequest>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Resp,
    Cluster,
    Frame,
    Http,
    Jobs,
    Faas,
    Waves,
}

impl Scheme {
    fn parse(name: &str) -> Option<Self> {
        match name {
            "resp" | "redis" | "rediss" | "valkey" | "valkeys" => Some(Self::Resp),
            "resp-cluster" => Some(Self::Cluster),
            "frame" => Some(Self::Frame),
            "http" | "https" => Some(Self::Http),
            "jobs" => Some(Self::Jobs),
            "faas" => Some(Self::Faas),
            "waves" => Some(Self::Waves),
            _ => None,
        }
    }

    pub(super) fn is_http(self) -> bool {
        !matches!(self, Self::Resp | Self::Cluster | Self::Frame)
    }

    /// Returns the scheme's well-known port, if it has one.
    fn default_port(self, is_tls: bool) -> Option<u16> {
        match self {
            Self::Http => Some(if is_tls { 443 } else { 80 }),
            Self::Resp | Self::Cluster => Some(6379),
            Self::Frame | Self::Jobs | Self::Faas | Self::Waves => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target<'a> {
    pub(super) scheme: Scheme,
    pub(super) is_tls: bool,
    /// The user name, which may be empty, and the password.
    pub(super) credentials: Option<(Cow<'a, [u8]>, Cow<'a, [u8]>)>,
    /// Whether the password was taken from `REDISCLI_AUTH`, which may have been exported for another server.
    pub(super) is_password_implicit: bool,
    /// Whether the credentials were written without a colon.
    is_single_word: bool,
    /// The addresses, each as `host:port`.
    pub(super) addresses: Vec<String>,
    /// The path, including its leading slash, followed by the query. It is empty if the target has neither a path nor a query.
    pub(super) path: &'a str,
}

impl<'a> Target<'a> {
    /// `wants_tls` is the value of `--tls`.
    pub(super) fn parse(text: &'a str, wants_tls: bool) -> Result<Self, ExitError> {
        // Error messages omit the target, because a password in an invalid target cannot be reliably found and hidden.
        let wrong = |why: &str| Err(ExitError::misuse(format!("the target is invalid: {why}")));
        let Some((name, rest)) = text.split_once("://") else { return wrong(EXAMPLES) };
        let name = name.to_ascii_lowercase();
        let Some(scheme) = Scheme::parse(&name) else { return wrong(EXAMPLES) };
        let is_tls = wants_tls || matches!(&*name, "https" | "rediss" | "valkeys");
        let is_redis = is_redis_scheme(&name);
        let authority = if is_redis { rest } else { rest.split(['/', '?', '#']).next().unwrap_or_default() };
        let user = authority.rsplit_once('@').map(|(user, _)| user);
        let rest = &rest[user.map_or(0, |user| user.len() + 1)..];
        // The fragment is never sent to the server.
        let rest = rest.split('#').next().unwrap_or_default();
        let (hosts, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let is_single_word = user.is_some_and(|user| !user.contains(':'));
        // As in redis-cli, the host may be left out.
        let has_no_host = hosts.is_empty() || hosts.strip_prefix(':').is_some_and(|port| !port.contains(':'));
        let hosts = format!("{}{hosts}", if is_redis && has_no_host { "127.0.0.1" } else { "" });
        if hosts.split(',').skip(1).any(has_scheme) {
            return wrong("write the scheme only once, before the first address, as in resp://a:1,b:2");
        }
        let credentials = match user.map(|user| user.split_once(':').unwrap_or((user, ""))) {
            None => None,
            Some((user, password)) => match (decode(user), decode(password)) {
                (Ok(user), Ok(password)) => Some((user, password)),
                _ => return wrong("write a % in a user or a password as %25"),
            },
        };
        let addresses =
            hosts.split(',').map(|host| with_port(host, scheme.default_port(is_tls)).map(to_ascii)).collect();
        let Some(addresses): Option<Vec<String>> = addresses else { return wrong(EXAMPLES) };
        // If a password contains `/`, `?` or `#`, the text before that character looks like an address with an invalid port.
        let has_port =
            |address: &String| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if credentials.is_none() && text.contains('@') && !addresses.iter().all(has_port) {
            return wrong("in a password, write / as %2F, ? as %3F and # as %23");
        }
        Ok(Self { scheme, is_tls, credentials, is_password_implicit: false, is_single_word, addresses, path })
    }

    /// Completes the credentials. A password from an option replaces the one in the URL. Without such an option, a Redis target follows
    /// redis-cli: a single word before the `@` is the password, and `REDISCLI_AUTH` is used if the URL has no password.
    pub(super) fn with_password(mut self, args: &PasswordArgs) -> Result<Self, ExitError> {
        let is_redis = matches!(self.scheme, Scheme::Resp | Scheme::Cluster);
        let (user, typed) = self.credentials.take().unwrap_or_default();
        let (user, password) = match args.read().map_err(ExitError::misuse)? {
            Some(password) => (user, password.into_bytes().into()),
            None if is_redis && self.is_single_word => (Cow::default(), user),
            None if is_redis && typed.is_empty() => {
                let password = args.of_redis_cli().unwrap_or_default();
                self.is_password_implicit = !password.is_empty();
                // A server without a password refuses `AUTH PASSWORD`, but accepts `AUTH default PASSWORD`.
                let needs_user = self.is_password_implicit && user.is_empty();
                (if needs_user { Cow::from(b"default") } else { user }, password.into_bytes().into())
            }
            None => (user, typed),
        };
        self.credentials = (!user.is_empty() || !password.is_empty()).then_some((user, password));
        Ok(self)
    }

    /// Returns one socket address for each address of the target, as chosen by [`resolve`].
    pub(super) fn resolve(
        &self,
        preferred: Option<IpAddr>,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, ExitError> {
        let resolved = self.addresses.iter().map(|address| {
            resolve(address, preferred, timeout).map_err(|why| ExitError {
                status: STATUS_UNREACHABLE,
                sentence: format!("{address} cannot be reached: {why}"),
            })
        });
        resolved.collect()
    }

    /// Returns the database number in the path of a RESP target.
    pub(super) fn database(&self) -> Result<Option<u32>, ExitError> {
        // Like redis-cli, loadgen ignores the query, in which client libraries take their settings.
        let (path, query) = self.path.split_once('?').unwrap_or((self.path, ""));
        if query.contains("password=") {
            return Err(ExitError::misuse(
                "the target's query is ignored: write redis://:PASSWORD@host, or use --password-file",
            ));
        }
        match (path.trim_matches('/'), self.scheme) {
            ("", _) | ("0", Scheme::Cluster) => Ok(None),
            (number, Scheme::Resp) if number.parse::<u32>().is_ok() => Ok(number.parse().ok()),
            _ => Err(ExitError::misuse(
                "the target's path is not a valid database: only redis:// and resp:// take a number, as in redis://host/2",
            )),
        }
    }
}

const EXAMPLES: &str = "write http://host/path, redis://:password@host/2, resp://host:port, resp-cluster://host:port, \
                        frame://host:port, jobs://host:port, waves://host:port or faas://host:port/FUNCTION-ID";

/// Adds the default port if `host` has none. Returns `None` if the host is empty, or if a port is needed and there is
/// no default.
fn with_port(host: &str, default: Option<u16>) -> Option<String> {
    let default = || default.map(|port| port.to_string());
    match host.rsplit_once(':') {
        _ if host.parse::<Ipv6Addr>().is_ok() => Some(format!("[{host}]:{}", default()?)),
        Some(("", _)) => None,
        Some((name, "")) => Some(format!("{name}:{}", default()?)),
        Some((_, port)) if !port.ends_with(']') => Some(host.to_owned()),
        _ if host.is_empty() => None,
        _ => Some(format!("{host}:{}", default()?)),
    }
}

/// Converts an international host name to Punycode, which is the form that DNS resolvers expect.
fn to_ascii(address: String) -> String {
    let converted = || {
        let (name, port) = address.rsplit_once(':').filter(|_| !address.is_ascii())?;
        Some(format!("{}:{port}", parse_authority("http", name).ok()?.host_str()?))
    };
    converted().unwrap_or(address)
}

/// Returns whether `address` starts with a scheme. The caller has already cut the target at its first slash, so a scheme can appear here as
/// just `resp:`, without the `//`.
fn has_scheme(address: &str) -> bool {
    let cut = address.strip_suffix(':');
    address.contains("://") || cut.is_some_and(|name| Scheme::parse(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_hides_the_password() {
        for text in [
            "redis://me:secret%@h",
            "http://:secret#x@h",
            "http://me:secret/x@h",
            "me:secret@h",
            "redis://h/0?password=secret",
        ] {
            let error = Target::parse(text, false).and_then(|target| target.database()).unwrap_err();
            assert!(!error.sentence.contains("secret"), "{}", error.sentence);
        }
    }

    #[test]
    fn common_target_spellings_are_parsed() {
        let check = |text: &str, address: &str, path: &str| {
            let target = Target::parse(text, false).unwrap();
            assert_eq!((&target.addresses[0][..], target.path), (address, path), "{text}");
        };
        check("http://shop.test/cart?a=b#top", "shop.test:80", "/cart?a=b");
        check("HTTP://shop.test:?a=b", "shop.test:80", "?a=b");
        check("http://bücher.test:81", "xn--bcher-kva.test:81", "");
        check("http://[::1]/x", "[::1]:80", "/x");
        check("http://[::1]:8080", "[::1]:8080", "");
        check("http://a:1,b:2/x", "a:1", "/x");
        check("https://h", "h:443", "");
        check("redis://h", "h:6379", "");
        check("redis://::1/2", "[::1]:6379", "/2");
        check("frame://h:5", "h:5", "");
        for wrong in ["h:1", "http://", "http://:80", "frame://h", "ftp://h", "redis://a%:b@h"] {
            assert!(Target::parse(wrong, false).is_err(), "{wrong}");
        }
    }

    #[test]
    fn urls_of_redis_cli_are_accepted() {
        for (text, address, login, database) in [
            ("redis://", "127.0.0.1:6379", None, None),
            ("redis://:7000/0", "127.0.0.1:7000", None, Some(0)),
            ("redis:///3?protocol=3", "127.0.0.1:6379", None, Some(3)),
            ("valkey://open@h", "h:6379", Some(":open"), None),
            ("valkeys://me:a/b?c#d@[::1]:1/2", "[::1]:1", Some("me:a/b?c#d"), Some(2)),
            ("redis://me:@h", "h:6379", Some("me:"), None),
            ("redis://:@h", "h:6379", None, None),
        ] {
            let mut args = PasswordArgs::default();
            args.is_remote = true;
            let target = Target::parse(text, false).unwrap().with_password(&args).unwrap();
            let found =
                target.credentials.as_ref().map(|(user, password)| [user, &b":"[..], password].concat());
            assert_eq!(found.as_deref(), login.map(str::as_bytes), "{text}");
            assert_eq!((&target.addresses[0][..], target.database()), (address, Ok(database)), "{text}");
            assert_eq!(target.is_tls, text.starts_with("valkeys"));
        }
    }

    #[test]
    fn password_and_database_are_parsed_from_a_redis_target() {
        let target = Target::parse("redis://me:p%40ss@h:1/2", false).unwrap();
        let (user, password) = target.credentials.clone().unwrap();
        assert_eq!((&user[..], &password[..]), (&b"me"[..], &b"p@ss"[..]));
        assert_eq!(target.database(), Ok(Some(2)));
        assert_eq!(Target::parse("resp://:open@h:1/", false).unwrap().database(), Ok(None));
        assert!(Target::parse("redis://h/x", false).unwrap().database().is_err());
        assert!(Target::parse("frame://h:1/2", false).unwrap().database().is_err());
    }
}
