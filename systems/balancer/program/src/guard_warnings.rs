//! Finds routes, guards and addresses that probably do not do what their author expects. They are valid, so they cause only warnings.

use super::nginx_warnings;
use super::options::{RouteSection, Section, Serve};
use super::routes::ACCESS_KEYS;
use balancer::{Config, EarlierRoutes};
use cli::options::environment::conceal;
use cli::options::ip_list::IpList;
use cli::options::sections::Place;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use web::Network;

/// The keys that come from the first matching route that sets them.
const GUARD_KEYS: [&str; 6] = {
    let [allow, deny, passwords, service, internal] = ACCESS_KEYS;
    [allow, deny, passwords, service, internal, "rate-limit"]
};

/// The key at which a mistake is reported, and its description.
type Mistake = (&'static str, String);

/// Returns a sentence for each mistake.
pub(super) fn find(args: &Serve, config: &Config) -> Vec<String> {
    let mut warnings: Vec<String> = in_lists(config, None).map(|(_, why)| why).collect();
    warnings.extend(only_ipv6(&args.common.addresses()));
    warnings.extend(nginx_warnings::mistakes(args));
    let mut report = |place: &Place, (key, why): Mistake| {
        warnings.extend(place.sets(key).then(|| place.error_at(key, &why).sentence));
    };
    let sections = args.sections.as_deref().unwrap_or_default();
    let owners = PathOwners::new(sections);
    for (section, app) in sections.iter().zip(config.applications.as_deref().unwrap_or_default()) {
        let routes = &app.config.handling.routes;
        let all: Vec<&Config> = routes.iter().map(|route| &*route.config).chain([&*app.config]).collect();
        in_lists(&app.config, Some(&section.place))
            .chain(without_effect(&all))
            .for_each(|mistake| report(&section.place, mistake));
        if section.route.path.contains(',') {
            report(
                &section.place,
                ("path", "an application has only one path; use routes for several".into()),
            );
        }
        let mut guards = GUARD_KEYS.map(|key| (key, EarlierRoutes::default()));
        let mut neighbours = Neighbours::new(section, &owners);
        for (index, route) in section.routes.iter().enumerate() {
            let mut mistakes: Vec<Mistake> =
                in_lists(all[index], None).chain(without_effect(&[all[index]])).collect();
            mistakes.extend(route.matcher.mistakes());
            mistakes.extend(hidden(route, index + 1, &mut guards));
            mistakes.extend(misplaced(route, section, &mut neighbours));
            mistakes.into_iter().for_each(|mistake| report(&route.place, mistake));
        }
    }
    warnings.iter().map(|warning| conceal(warning)).collect()
}

/// Many other servers accept IPv4 on `::` too, so its effect here is easy to miss.
fn only_ipv6(listen: &IpList) -> Option<String> {
    let has_public_ipv4 = listen.iter().any(|ip| ip.is_ipv4() && !ip.is_loopback());
    (!listen.main().is_loopback() && !has_public_ipv4).then(|| {
        format!(r#"visitors cannot reach {listen} over IPv4, only over IPv6: to serve both, set listen = ["0.0.0.0", "::"]"#)
    })
}

/// If `place` is given, the lists are examined only if it sets one, because every application may inherit a long list.
fn in_lists(config: &Config, place: Option<&Place>) -> impl Iterator<Item = Mistake> {
    let access = &config.handling.access;
    let sets = |key| place.is_none_or(|place| place.sets(key));
    let allow = access.allow.value().filter(|_| sets("allow") || sets("deny")).map_or(&[][..], |list| list);
    let deny = access.deny.value().filter(|_| sets("deny")).map_or(&[][..], |list| list);
    let is_everyone = |network: &Network| {
        network.contains(Ipv4Addr::UNSPECIFIED.into()) && network.contains(Ipv4Addr::BROADCAST.into())
    };
    let is_specific = |network: &Network| !matches!(&*network.to_string(), "0.0.0.0/0" | "::/0");
    let lists_clients = allow.iter().any(is_specific);
    let mistakes = [
        (
            lists_clients && sets("allow") && allow.iter().any(is_everyone),
            "allow",
            "allow admits every client, because it has `all` or /0",
        ),
        (
            lists_clients && deny.iter().any(is_everyone),
            "deny",
            "deny also refuses the clients in allow; allow alone refuses all others",
        ),
        (
            deny.iter().any(|network| network.to_string().ends_with(".0.0/32")),
            "deny",
            "a network in deny lacks its length, such as /16",
        ),
    ];
    mistakes.into_iter().filter(|(is_made, ..)| *is_made).map(|(_, key, why)| (key, why.into()))
}

/// Returns the keys that only adjust a guard which none of `users` has.
fn without_effect(users: &[&Config]) -> Vec<Mistake> {
    let has_limit = users.iter().any(|config| config.rules.rate_limit.is_some());
    let has_service = users.iter().any(|config| config.handling.access.forward_auth.value().is_some());
    let pairs = [
        (has_limit, "rate-limit-burst", "rate-limit"),
        (has_service, "forward-auth-headers", "forward-auth"),
    ];
    let unused = pairs.into_iter().filter(|(is_on, ..)| !is_on);
    unused.map(|(_, key, guard)| (key, format!("{key} has no effect without {guard}"))).collect()
}

/// Finds a guard that an earlier route overrides for all its requests. `guards` has the earlier routes that set each key, and gains
/// this route.
fn hidden<'a>(
    route: &'a RouteSection,
    number: usize,
    guards: &mut [(&'static str, EarlierRoutes<'a>)],
) -> Option<Mistake> {
    let overridden =
        guards.iter_mut().filter(|(key, _)| route.place.sets(key)).filter_map(|(key, earlier)| {
            let first = earlier.hiding(&route.matcher);
            earlier.push(number, &route.matcher);
            Some((*key, first?))
        });
    let (key, first) = overridden.min_by_key(|(_, first)| *first)?;
    Some((key, format!("{key} never applies, because route {first} decides first; move this route above it")))
}

/// Maps each path and host to the position and the name of their first section.
struct PathOwners<'a>(BTreeMap<&'a [u8], BTreeMap<&'a str, Owner<'a>>>);

type Owner<'a> = (usize, &'a str);

/// Returns the hosts of a section, or `*` if it has none.
fn hosts_of(section: &Section) -> impl Iterator<Item = &str> {
    let hosts = &section.route.hosts;
    hosts.iter().map(|host| &**host).chain(hosts.is_empty().then_some("*"))
}

impl<'a> PathOwners<'a> {
    fn new(sections: &'a [Section]) -> Self {
        let mut owners = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (position, section) in sections.iter().enumerate() {
            let by_host = owners.entry(section.route.path.as_bytes()).or_default();
            for host in hosts_of(section) {
                by_host.entry(host).or_insert((position, &*section.place.name));
            }
        }
        Self(owners)
    }
}

/// Finds the sections that share a host with one section.
struct Neighbours<'a> {
    owners: &'a PathOwners<'a>,
    hosts: BTreeSet<&'a str>,
    found: BTreeMap<&'a [u8], Option<Owner<'a>>>,
}

impl<'a> Neighbours<'a> {
    fn new(section: &'a Section, owners: &'a PathOwners<'a>) -> Self {
        Self { owners, hosts: hosts_of(section).collect(), found: BTreeMap::new() }
    }

    /// Returns the first of them that has this path.
    fn at(&mut self, path: &[u8]) -> Option<Owner<'a>> {
        let (path, by_host) = self.owners.0.get_key_value(path)?;
        *self.found.entry(path).or_insert_with(|| match by_host.len() < self.hosts.len() {
            true => {
                by_host.iter().filter(|(host, _)| self.hosts.contains(*host)).map(|(_, owner)| *owner).min()
            }
            false => self.hosts.iter().filter_map(|host| by_host.get(host).copied()).min(),
        })
    }
}

/// Finds a route for paths that do not reach its application.
fn misplaced(route: &RouteSection, own: &Section, neighbours: &mut Neighbours<'_>) -> Option<Mistake> {
    let matcher = &route.matcher;
    if matcher.excludes(own.route.path.as_bytes()) {
        return Some((
            "pattern",
            format!("a pattern sees the whole path, which begins with {}", own.route.path),
        ));
    }
    if !matcher.paths.is_empty() && matcher.paths.iter().all(|path| matcher.excludes(path.prefix())) {
        return Some(("pattern", "no request matches both path and pattern; give each its own route".into()));
    }
    let has_path_in = |outer: &str| {
        matcher
            .paths
            .iter()
            .any(|path| matches!(path.prefix().strip_prefix(outer.as_bytes()), Some([] | [b'/', ..])))
    };
    if own
        .args
        .handling
        .directory()
        .is_some_and(|root| root.matches('/').count() > 1 && has_path_in(root.trim_end_matches('/')))
    {
        return Some(("path", "path is the path in the URL, and not that on the disk".into()));
    }
    let longer_prefixes = matcher.paths.iter().map(|path| path.prefix()).flat_map(|path| {
        let ends = (own.route.path.len() + 1..=path.len())
            .filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        ends.map(|end| &path[..end])
    });
    let (_, other) = longer_prefixes.filter_map(|prefix| neighbours.at(prefix)).min()?;
    Some(("path", format!("requests for this path go to [app.{other}]; move the route there")))
}
