//! The URL of a shared store, in the forms that Redis clients commonly accept.
//!
//! Error messages never quote the URL, because any part of a malformed URL may belong to the password.

use core::fmt;
use core::str::FromStr;
use machine::Address;
use std::net::{IpAddr, SocketAddr};

const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

/// The location of a shared store, and the credentials for it. Neither `Debug` nor `Display` shows a password.
///
/// | form | meaning |
/// |---|---|
/// | `redis://[USER:PASSWORD@]HOST[:PORT][,HOST…][/DB]` | The service uses the first host that accepts writes. |
/// | `redis+sentinel://[USER:PASSWORD@]HOST[:PORT][,HOST…][/NAME][/DB]` | The hosts are Sentinels, which report the master to use. |
///
/// `rediss` in place of `redis` selects TLS. The parameter `?prefix=NAME` sets the prefix of all keys, so that several installations can
/// share one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisUrl {
    /// The servers, or the Sentinels if there is a `master_name`. The list is never empty.
    pub(crate) hosts: Vec<Address>,
    pub(crate) master_name: Option<String>,
    pub(crate) database: u32,
    pub(crate) login: Login,
    pub(crate) sentinel_login: Login,
    is_tls: bool,
    prefix: String,
}

/// The arguments of `AUTH`. An empty field means that the argument was not given.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

impl RedisUrl {
    /// Returns whether the connections use TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Returns whether the URL has a password for the server or for the Sentinels.
    #[must_use]
    pub fn has_password(&self) -> bool {
        !self.login.password.is_empty() || !self.sentinel_login.password.is_empty()
    }

    /// Replaces the password for the server.
    pub fn set_password(&mut self, password: &str) {
        self.login.password = password.into();
    }

    /// Returns the prefix of all keys. The prefix is a Redis Cluster hash tag. All keys are therefore in the same hash
    /// slot, and one script can access any of them.
    pub(crate) fn key_prefix(&self) -> String {
        format!("{{{}}}:", self.prefix)
    }

    /// Returns the prefix of all channels. It includes the database, because pub/sub spans all databases.
    pub(crate) fn channel_prefix(&self) -> String {
        format!("{}{}:", self.key_prefix(), self.database)
    }

    /// Reads the part of a URL that follows `://`, and appends its hosts, with their ports if given, to `hosts`.
    fn read(&mut self, text: &str, hosts: &mut Vec<(String, Option<u16>)>) -> Result<(), &'static str> {
        // Split at the last `@`, so that most passwords work even if their special characters are not percent-encoded.
        let (login, rest) = text.rsplit_once('@').unwrap_or(("", text));
        if login.contains("password=") {
            return Err("an @ in a parameter must be written as %40");
        }
        if !login.is_empty() {
            let (user, password) = split(login, ':');
            self.login = Login { user: decode(user)?, password: decode(password)? };
        }
        let (rest, fragment) = split(rest, '#');
        let (rest, query) = split(rest, '?');
        let (authority, path) = split(rest, '/');
        for host in authority.split([',', ';']) {
            hosts.push(if authority.is_empty() {
                ("localhost".into(), None)
            } else {
                host_and_port(host.trim())?
            });
        }
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = split(parameter, '=');
            self.set(name, value)?;
        }
        for segment in path.split('/').chain([fragment]).filter(|segment| !segment.is_empty()) {
            let is_name = self.master_name.is_some() && !segment.bytes().all(|byte| byte.is_ascii_digit());
            self.set(if is_name { "master_name" } else { "db" }, segment)?;
        }
        Ok(())
    }

    fn set(&mut self, parameter: &str, value: &str) -> Result<(), &'static str> {
        let bytes = decode(value)?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        match parameter {
            "db" => self.database = text.parse().map_err(|_| "the database must be a number")?,
            "username" => self.login.user = bytes,
            "password" => self.login.password = bytes,
            "sentinel_username" => self.sentinel_login.user = bytes,
            "sentinel_password" => self.sentinel_login.password = bytes,
            "master_name" | "master" | "sentinel" | "sentinelMasterId" => self.master_name = Some(text),
            "prefix" if is_word(&text, "-_.:") => self.prefix = text,
            "prefix" => return Err("the prefix must consist of letters, digits and the characters - _ . :"),
            "ssl_cert_reqs" if matches!(&*text, "required" | "CERT_REQUIRED") && self.is_tls => {}
            _ if parameter.starts_with("ssl") => {
                return Err(
                    "TLS has no parameters in the URL; use rediss:// with --tls-ca and --tls-client-cert",
                );
            }
            _ => {
                return Err("a parameter is unknown; use prefix, db, username, password, master_name, \
                            sentinel_username or sentinel_password");
            }
        }
        Ok(())
    }
}

impl FromStr for RedisUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let (is_tls, has_sentinels) = match &*scheme.to_ascii_lowercase().replace("valkey", "redis") {
            "redis" => (false, false),
            "rediss" => (true, false),
            "redis+sentinel" | "redis-sentinel" | "sentinel" => (false, true),
            "rediss+sentinel" | "rediss-sentinel" => (true, true),
            _ => {
                return Err(
                    "the URL must begin with redis://, rediss://, redis+sentinel:// or rediss+sentinel://",
                );
            }
        };
        let mut url = Self {
            hosts: Vec::new(),
            master_name: has_sentinels.then(|| "mymaster".into()),
            database: 0,
            login: Login::default(),
            sentinel_login: Login::default(),
            is_tls,
            prefix: "faas".into(),
        };
        // Celery lists several servers as complete URLs.
        let mut hosts = Vec::new();
        for part in rest.split(&format!("{scheme}://")) {
            if part.contains("://") {
                return Err("all URLs in a list must have the same scheme");
            }
            url.read(part.trim_end_matches([',', ';', ' ']), &mut hosts)?;
        }
        let default_port = if url.master_name.is_some() { SENTINEL_PORT } else { REDIS_PORT };
        url.hosts = hosts.iter().map(|(host, port)| address(host, port.unwrap_or(default_port))).collect();
        Ok(url)
    }
}

impl fmt::Display for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "rediss" } else { "redis" };
        let hosts = self.hosts.iter().map(Address::to_string).collect::<Vec<_>>().join(",");
        match &self.master_name {
            Some(name) => write!(f, "{scheme}+sentinel://{hosts}/{name}/{}", self.database),
            None => write!(f, "{scheme}://{hosts}/{}", self.database),
        }
    }
}

/// Returns the address of a host name, or of an IP address without brackets.
pub(crate) fn address(host: &str, port: u16) -> Address {
    host.parse::<IpAddr>()
        .map_or_else(|_| Address::Name(host.into(), port), |ip| SocketAddr::new(ip, port).into())
}

fn host_and_port(text: &str) -> Result<(String, Option<u16>), &'static str> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(ip) if ip.parse::<IpAddr>().is_ok() => ip,
        None if host.is_empty() && port.is_some() => "localhost",
        None if is_word(host, "-_.") => host,
        _ => return Err("a host must be a name, an IPv4 address, or an IPv6 address in brackets"),
    };
    let port =
        port.map(|port| port.parse().ok().filter(|port| *port > 0).ok_or("a port must be from 1 to 65535"));
    Ok((host.into(), port.transpose()?))
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

fn split(text: &str, separator: char) -> (&str, &str) {
    text.split_once(separator).unwrap_or((text, ""))
}

fn decode(text: &str) -> Result<Vec<u8>, &'static str> {
    wire::http::decode(text).map(Into::into).map_err(|_| "a % must be written as %25")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_forms_of_common_clients() {
        for (text, expected) in [
            ("redis://", "redis://localhost:6379/0"),
            (" REDIS://cache_1/\n", "redis://cache_1:6379/0"),
            ("valkeys://[::1],[::2]:7,10.0.0.1?db=2", "rediss://[::1]:6379,[::2]:7,10.0.0.1:6379/2"),
            ("redis://a:1, redis://b:2/3", "redis://a:1,b:2/3"),
            ("redis://a,b:2?master_name=m", "redis+sentinel://a:26379,b:2/m/0"),
            ("rediss+sentinel://u:p@a,b/m/4", "rediss+sentinel://a:26379,b:26379/m/4"),
            ("redis-sentinel://a/4#m", "redis+sentinel://a:26379/m/4"),
            ("sentinel://:p@a:1/2;sentinel://:p@b:1/2", "redis+sentinel://a:1,b:1/mymaster/2"),
        ] {
            assert_eq!(text.parse::<RedisUrl>().expect(text).to_string(), expected);
        }
    }

    #[test]
    fn decodes_credentials() {
        for (text, user, password) in [
            ("redis://:a%40b+c@h", "", "a@b+c"),
            ("redis://me:a@b/c:d?e#f,g@h/1", "me", "a@b/c:d?e#f,g"),
            ("redis://me@h?password=x%26", "me", "x&"),
        ] {
            let login = text.parse::<RedisUrl>().expect(text).login;
            assert_eq!((&*login.user, &*login.password), (user.as_bytes(), password.as_bytes()));
        }
    }

    #[test]
    fn errors_name_the_wrong_part() {
        for (text, expected) in [
            ("http://h", "must begin"),
            ("redis://::1", "brackets"),
            ("redis://a,,b", "a host"),
            ("redis://h:0", "a port"),
            ("redis://h/first", "database"),
            ("redis://:100%@h", "%25"),
            ("redis://h?password=a@b", "%40"),
            ("redis://h?prefix={a}", "prefix must"),
            ("redis://h?prefx=a", "unknown"),
            ("redis://h?ssl=true", "rediss://"),
            ("redis://a,rediss://b", "same scheme"),
        ] {
            assert!(text.parse::<RedisUrl>().expect_err(text).contains(expected), "{text}");
        }
    }
}
