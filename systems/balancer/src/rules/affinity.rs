//! The cookie that keeps a client on one replica.
//!
//! The cookie holds a random id and a hash that identifies the replica. The balancer stores nothing, so every core and
//! every later process reads the cookie in the same way. Because the cookie identifies the replica, the client stays on
//! that replica when other replicas are added. The id serves as the request's balancing key. It decides whether the request
//! goes to the active version or to a canary, and it selects another replica if the client's replica is unavailable.

use super::headers::HeadEditor;
use machine::Rng;
use wire::http::{Fields, check_field, tokens};

/// The length of a cookie's value, which consists of two 64-bit numbers in hexadecimal.
const VALUE_LENGTH: usize = 32;

/// Headers that a CDN or nginx obeys in preference to `Cache-Control`.
const SHARED_CACHE_HEADERS: [&str; 3] = ["cdn-cache-control", "surrogate-control", "x-accel-expires"];

/// The `SameSite` attribute of a cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SameSite {
    /// Browsers send the cookie with the site's own requests, and when a visitor follows a link to the site.
    Lax,
    /// Browsers send the cookie only with the site's own requests.
    Strict,
    /// Browsers send the cookie with all requests. Browsers accept this value only over HTTPS, so the balancer sends `Lax`
    /// instead over plain HTTP.
    None,
}

/// The name and attributes of the affinity cookie.
#[derive(Clone, Debug)]
pub struct AffinityCookie {
    prefix: Box<str>,
    same_site: SameSite,
}

impl AffinityCookie {
    /// Creates a cookie named `PREFIX-APPLICATION`, or `PREFIX` if the balancer has no applications. Returns `None` if
    /// `prefix` is not a valid cookie name.
    #[must_use]
    pub fn new(prefix: &str, same_site: SameSite) -> Option<Self> {
        check_field(prefix.as_bytes(), b"").is_ok().then(|| Self { prefix: prefix.into(), same_site })
    }

    fn name<'a>(&'a self, app: &'a str) -> [&'a str; 3] {
        [&self.prefix, if app.is_empty() { "" } else { "-" }, app]
    }

    /// Returns the application's affinity cookie from a request. If there are several, the first valid one is used.
    pub(crate) fn read(&self, app: &str, fields: &Fields<'_>) -> Option<Affinity> {
        fields.all("cookie").flat_map(|line| line.split(|byte| *byte == b';')).find_map(|pair| {
            let rest = self
                .name(app)
                .iter()
                .try_fold(pair.trim_ascii(), |rest, part| rest.strip_prefix(part.as_bytes()))?;
            Affinity::parse(str::from_utf8(rest.strip_prefix(b"=")?).ok()?)
        })
    }

    /// Adds the cookie to a response.
    pub(crate) fn write(&self, app: &str, affinity: Affinity, is_https: bool, head: &mut HeadEditor<'_>) {
        let same_site = match self.same_site {
            SameSite::Strict => "Strict",
            SameSite::None if is_https => "None",
            SameSite::Lax | SameSite::None => "Lax",
        };
        let secure = if is_https { "; Secure" } else { "" };
        let name = self.name(app).concat();
        let Affinity { id, replica } = affinity;
        head.add(
            "Set-Cookie",
            format!("{name}={id:016x}{replica:016x}; Path=/; HttpOnly; SameSite={same_site}{secure}"),
        );
        make_private(head);
    }
}

/// Keeps a response out of shared caches, which would give the same cookie to all clients. Browsers may still cache the response.
fn make_private(head: &mut HeadEditor<'_>) {
    let is_replaced = |directive: &[u8]| {
        directive.eq_ignore_ascii_case(b"public")
            || directive.eq_ignore_ascii_case(b"private")
            || directive.to_ascii_lowercase().starts_with(b"s-maxage=")
    };
    let mut directives = vec![&b"private"[..]];
    directives.extend(head.values("cache-control").flat_map(tokens).filter(|each| !is_replaced(each)));
    let value = directives.join(&b", "[..]);
    head.set("Cache-Control", value);
    SHARED_CACHE_HEADERS.into_iter().for_each(|name| head.remove(name));
}

/// The value of an affinity cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Affinity {
    pub(crate) id: u64,
    /// The hash of the id and the replica's name or address, or 0 for a new client.
    pub(crate) replica: u64,
}

impl Affinity {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        Self { id: rng.next_u64(), replica: 0 }
    }

    pub(crate) fn parse(value: &str) -> Option<Self> {
        let number = u128::from_str_radix(value, 16).ok()?;
        (value.len() == VALUE_LENGTH).then_some(Self { id: (number >> 64) as u64, replica: number as u64 })
    }
}
