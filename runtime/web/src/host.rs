//! Checks the `Host` header to prevent DNS rebinding.
//!
//! Browsers isolate pages by host name. If an attacker's name resolves to 127.0.0.1, the attacker's page has the same
//! origin as any server that listens there, and only the `Host` header of the request reveals the attack. The server
//! therefore refuses unknown names before it does anything else.

use std::net::{Ipv4Addr, Ipv6Addr};
use wire::http::RequestHead;

/// Returns whether a request is addressed to this server. `names` lists the server's configured host names.
///
/// Clients other than browsers may also use any name without a dot, such as a container's service name. That exception is safe, because
/// dotless names resolve only on a local network and DNS rebinding requires a browser.
#[must_use]
pub fn is_own_host(head: &RequestHead<'_>, names: &[Box<str>]) -> bool {
    is_own_name(head.host, names)
        || (head.host.is_some_and(|host| !name_of(host).contains('.')) && !is_from_browser(head))
}

/// Returns whether the request has a header that is typical of browsers. Every browser sends at least one of the
/// headers that are checked here. `Accept-Language: *` does not count, because Node.js sends it.
pub(crate) fn is_from_browser(head: &RequestHead<'_>) -> bool {
    ["origin", "referer", "sec-fetch-site"].iter().any(|name| head.fields.get(name).is_some())
        || head.fields.get("accept-language").is_some_and(|languages| languages != b"*")
        || head.fields.get("user-agent").is_some_and(|agent| agent.starts_with(b"Mozilla/"))
}

/// Accepts the configured names, `localhost` and its subdomains, and IP addresses. Also accepts a request without a
/// host. Browsers always send a host, so such a request cannot be a rebinding attack.
fn is_own_name(host: Option<&str>, names: &[Box<str>]) -> bool {
    let name = host.map_or("", name_of);
    name.is_empty()
        || is_address(name)
        || is_localhost(name)
        || names.iter().any(|known| known.trim_end_matches('.').eq_ignore_ascii_case(name))
}

/// Returns the error message for a request to an unknown host. The message names the setting that would allow that
/// host.
#[must_use]
pub fn misdirected(host: Option<&str>) -> String {
    let name = host.map_or("", name_of);
    let advice = wire::advice::option_or_api(
        format!("start the server with --host-name {name}"),
        "call `App::host_name` or add it to `HttpConfig::host_names`".to_owned(),
    );
    format!("{name} is not a name of this server; to allow it, {advice}")
}

/// The status with which a request for an unknown host is refused (RFC 9110, section 15.5.20).
pub const MISDIRECTED: u16 = 421;

/// Removes the port and a trailing dot from a host.
fn name_of(host: &str) -> &str {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.strip_suffix('.').unwrap_or(name)
}

fn is_address(name: &str) -> bool {
    let in_brackets = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    in_brackets.map_or_else(|| name.parse::<Ipv4Addr>().is_ok(), |name| name.parse::<Ipv6Addr>().is_ok())
}

/// `localhost` and its subdomains always resolve to this machine (RFC 6761, section 6.3).
fn is_localhost(name: &str) -> bool {
    let (above, last) = name.rsplit_once('.').unwrap_or(("own", name));
    !above.is_empty() && last.eq_ignore_ascii_case("localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_the_names_of_this_server() {
        let names = ["tower".into(), "jobs.example.com".into()];
        let ours = "localhost LOCALHOST:3001 localhost. node-1.localhost:80 127.0.0.1:3001 10.1.2.3 [::1]:3001 [::1] \
                    tower:3001 Jobs.Example.com jobs.example.com.:80 :80";
        for ours in ours.split(' ').chain([""]) {
            assert!(is_own_name(Some(ours), &names), "{ours}");
        }
        let others = "shop.example shop.example:3001 localhost.shop.example notlocalhost .localhost \
                      127.0.0.1.shop.example 127.1.shop.example:3001 towers tower.shop.example example.com \
                      x.jobs.example.com";
        for other in others.split(' ') {
            assert!(!is_own_name(Some(other), &names), "{other}");
        }
        assert!(is_own_name(None, &names), "HTTP/1.0 without a host");
        assert!(misdirected(Some("shop.example:80")).starts_with("shop.example is not a name"));
    }
}
