//! Tests cookie affinity, redirects, header rules, rate limits and error pages on several cores.

use super::{at, take_head};
use balancer::{AffinityCookie, Balancer, Config, Driver, Maintenance, RateLimit, SameSite};
use machine::{Address, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;
use web::Network;

type Sim = Simulation<Balancer>;

fn replica_at(number: u8) -> Address {
    Address::Ip(([10, 1, 0, number + 1], 80).into())
}

/// Returns settings that trust all clients as proxies, so that a test can choose the client's address by sending `X-Forwarded-For`.
fn config(replicas: Range<u8>) -> Config {
    let mut config = super::config(Driver::Static(replicas.map(replica_at).collect()), 1);
    config.traffic.trusted_proxies.extend(Network::new(Ipv4Addr::UNSPECIFIED.into(), 0));
    config
}

/// Starts a balancer, and replicas that respond with the request's head.
fn start(seed: u64, config: Config) -> Sim {
    let mut sim = Simulation::new(seed, Setup::new(config).cores(4).faults(Faults::none()));
    for number in 0..6 {
        sim.serve_at(replica_at(number), move |_: Client, input: &mut Vec<u8>, output: &mut Say| {
            while let Some(head) = take_head(input) {
                let response = format!(
                    "HTTP/1.1 200 OK\r\nReplica: {number}\r\nCache-Control: public, max-age=5, s-maxage=9\r\n\
                     Content-Length: {}\r\n\r\n{head}",
                    head.len()
                );
                output.bytes(response.as_bytes());
            }
        });
    }
    sim.run_for(Duration::from_secs(3));
    sim
}

fn request(target: &str, fields: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nHost: WWW.shop:81\r\nConnection: close\r\n{fields}\r\n")
}

/// Sends each of `texts` on its own connection, all at the same time. Returns what each connection received.
fn exchange(sim: &mut Sim, texts: &[String]) -> Vec<String> {
    let clients: Vec<Client> = texts.iter().map(|_| sim.connect(NodeId(0), at(5000))).collect();
    for (client, text) in clients.iter().zip(texts) {
        sim.send(*client, text);
    }
    sim.run_until(|sim| clients.iter().all(|client| sim.is_closed(*client)));
    clients.iter().map(|client| String::from_utf8_lossy(sim.received(*client)).into_owned()).collect()
}

fn get(sim: &mut Sim, target: &str, fields: &str) -> String {
    exchange(sim, &[request(target, fields)]).concat()
}

fn values<'a>(message: &'a str, name: &str) -> Vec<&'a str> {
    let head = message.lines().take_while(|line| !line.is_empty());
    head.filter_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).collect()
}

fn parse_all<T: FromStr<Err = String>>(rules: &[&str]) -> Vec<T> {
    rules.iter().map(|rule| rule.parse().expect("the rule is valid")).collect()
}

fn sticky(replicas: Range<u8>) -> Config {
    let mut config = config(replicas);
    config.rules.cookie = AffinityCookie::new("id", SameSite::Lax);
    config
}

#[test]
fn a_cookie_keeps_its_replica_until_that_replica_leaves() {
    for_seeds(3, |seed| {
        let first = exchange(&mut start(seed, sticky(0..3)), &vec![request("/", "Cookie: id=é\r\n"); 60]);
        assert_eq!(first.iter().map(|each| values(each, "Replica")).collect::<BTreeSet<_>>().len(), 3);
        assert_eq!(values(&first[0], "Cache-Control"), ["private, max-age=5"]);
        let with_cookie = |response: &String| {
            let cookie = values(response, "Set-Cookie")[0].strip_suffix("; Path=/; HttpOnly; SameSite=Lax");
            request("/", &format!("Cookie: a=b; {}\r\n", cookie.expect("the cookie has its attributes")))
        };
        let requests: Vec<String> = first.iter().map(with_cookie).collect();

        // Send the cookies to a second balancer, which lacks replica 0 and has three new replicas.
        let mut sim = start(seed + 1, sticky(1..6));
        for (before, after) in first.iter().zip(exchange(&mut sim, &requests)) {
            let has_moved = values(before, "Replica") != values(&after, "Replica");
            assert_eq!(has_moved, values(before, "Replica") == ["0"]);
            assert_eq!(values(&after, "Set-Cookie").len(), usize::from(has_moved));
            assert_eq!(after.contains("private"), has_moved);
        }
        let visit = get(&mut sim, "/", "");
        let burst = exchange(&mut sim, &vec![with_cookie(&visit); 50]);
        assert!(burst.iter().all(|each| values(each, "Replica") == values(&visit, "Replica")));
    });
}

#[test]
fn redirects_keep_the_rest_and_cannot_select_another_site() {
    for (rule, target, expected) in [
        ("www.shop shop", "/a/?b=c", Some("http://shop:81/a/?b=c")),
        ("other shop", "/", None),
        ("https://new", "/@other", Some("https://new/@other")),
        ("www.shop/old https://new/x/", "/old/a", Some("https://new/x/a")),
        ("/old /new", "/old", Some("/new")),
        ("/old /new", "/old/", Some("/new/")),
        ("/old /new", "/older", None),
        ("/old /new?a#top", "/old/b?c", Some("/new/b?a&c#top")),
        ("/old =/new", "/old/b?c", Some("/new")),
        ("=/ /en/", "/?a", Some("/en/?a")),
        ("=/ /en/", "/en/", None),
        ("/café /", "/caf%C3%A9/%0D%0AA:b", Some("/%0D%0AA:b")),
        ("/old /", "/old//other", Some("/other")),
        ("/old /", "/old/\\other", Some("/%5Cother")),
    ] {
        let mut config = config(0..1);
        config.rules.redirects = parse_all(&[rule]);
        let response = get(&mut start(1, config), target, "");
        assert_eq!(values(&response, "Location"), expected.as_slice(), "{rule}: {response}");
    }
}

#[test]
fn header_rules_apply_in_order_to_every_spelling() {
    let mut config = config(0..1);
    config.rules.request_headers = parse_all(&["X-User: {client-ip}", "-Drop", "+Keep: 2", "Host: inner"]);
    config.rules.response_headers = parse_all(&["-via", "Replica: a", "+Replica: b"]);
    let fields =
        "x-user: lie\r\nX_User: lie\r\nDROP: lie\r\nKeep: 1\r\nDrops: 1\r\nX-Forwarded-For: 1.2.3.4\r\n";
    let response = get(&mut start(1, config), "/", fields);
    let (head, forwarded) = response.split_once("\r\n\r\n").expect("the response is complete");
    assert!(!forwarded.contains("lie") && !head.contains("Via"), "{response}");
    let found = ["X-User", "Keep", "Drops", "Host"].map(|name| values(forwarded, name).join(" "));
    assert_eq!(found, ["1.2.3.4", "1 2", "1", "inner"]);
    assert_eq!(values(head, "Replica"), ["a", "b"]);
}

#[test]
fn the_rate_limit_is_exact_for_one_connection_and_for_many() {
    let from = |ip: &str| request("/", &format!("X-Forwarded-For: {ip}\r\n"));
    let admitted = |sim: &mut Sim, texts: &[String]| exchange(sim, texts).concat().matches("200 OK").count();
    for_seeds(5, |seed| {
        let mut config = config(0..1);
        let burst = NonZeroU32::new(5).expect("5 is not 0");
        config.rules.rate_limit =
            Some(RateLimit::new(NonZeroU32::MIN, Duration::from_secs(10), None).with_burst(burst));
        config.rules.rate_limit_exempt.extend(Network::new([9, 0, 0, 0].into(), 8));
        config.timeouts.queue = Duration::ZERO;
        let sim = &mut start(seed, config.clone());
        let many = vec![from("1.1.1.1"); 30];
        assert_eq!(admitted(sim, &many), 5);
        let refused = exchange(sim, &[from("::ffff:1.1.1.1")]).concat();
        assert!(
            refused.starts_with("HTTP/1.1 429 ") && values(&refused, "Retry-After") == ["10"],
            "{refused}"
        );
        sim.reload(config.clone());
        sim.run_for(Duration::from_secs(20));
        assert_eq!(admitted(sim, &many), 2);

        let pipelined = from("2.2.2.2").replace("close", "keep-alive").repeat(29) + &from("2.2.2.2");
        let responses = exchange(sim, &[pipelined]).concat();
        assert_eq!(["200 OK", "429 Too"].map(|status| responses.matches(status).count()), [5, 25]);

        let numbered = |ip: &str| (0..30).map(|n| from(&ip.replace('N', &n.to_string()))).collect::<Vec<_>>();
        assert_eq!(admitted(sim, &numbered("2001:db8::N:0:0:1")), 5);
        assert_eq!(admitted(sim, &numbered("2001:db8:1:N::1")), 30);
        assert_eq!(admitted(sim, &numbered("9.9.9.9")), 30);
        config.traffic.trusted_proxies.clear();
        assert_eq!(admitted(&mut start(seed, config), &numbered("9.9.9.N")), 5);
    });
}

#[test]
fn only_browsers_get_error_pages() {
    let mut config = config(0..1);
    config.rules.maintenance = Some(Maintenance::default());
    let sim = &mut start(1, config);
    for (accept, is_page) in [
        ("text/html,application/xhtml+xml,*/*;q=0.8", true),
        ("application/json;q=0.5, TEXT/HTML", true),
        ("application/json, text/html", false),
        ("text/html; q=0", false),
        ("*/*", false),
    ] {
        let response = get(sim, "/", &format!("Accept: {accept}\r\n"));
        assert_eq!(response.contains("<h1>Service Unavailable</h1>"), is_page, "{accept}");
        assert_eq!(response.contains(r#""status":"failure""#), !is_page, "{accept}");
    }
    let oversized = get(sim, "/", &format!("Accept: text/html\r\nCookie: {}\r\n", "a".repeat(70_000)));
    assert!(oversized.contains("<title>431 "), "{oversized}");
    let head = exchange(sim, &[request("/", "Accept: text/html\r\n").replace("GET", "HEAD")]).concat();
    assert!(head.ends_with("\r\n\r\n"), "{head}");
}

#[test]
fn the_body_of_a_redirected_request_is_not_read_as_a_request() {
    let mut config = config(0..1);
    config.rules.redirects = parse_all(&["/old /new 307"]);
    let body = request("/", "");
    let post = format!("POST /old HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let response = exchange(&mut start(1, config), &[post]).concat();
    assert!(response.starts_with("HTTP/1.1 307 ") && !response.contains("200 OK"), "{response}");
}
