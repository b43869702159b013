//! Finds routes, guards and addresses that probably do not do what their author expects. They are valid, so they cause only warnings.

use super::nginx_warnings;
use super::options::{RouteSection, Section, Serve};
use super::routes::ACCESS_KEYS;
use balancer::Settings;
use balancer::config::Network;
use cli::options::environment::conceal;
use cli::options::ip_list::IpList;
use cli::options::sections::Place;
use std::net::Ipv4Addr;

/// The key at which a mistake is reported, and its description.
type Mistake = (&'static str, String);

/// Returns a sentence for each mistake.
pub(super) fn find(args: &Serve, settings: &Settings) -> Vec<String> {
    let mut warnings: Vec<String> = in_lists(settings).map(|(_, why)| why).collect();
    warnings.extend(only_ipv6(args.common.addresses()));
    warnings.extend(nginx_warnings::mistakes(args));
    let mut report = |place: &Place, (key, why): Mistake| {
        warnings.extend(place.sets(key).then(|| place.error_at(key, &why).sentence));
    };
    let sections = args.sections.as_deref().unwrap_or_default();
    for (section, app) in sections.iter().zip(settings.applications.as_deref().unwrap_or_default()) {
        let routes = &app.settings.handling.routes;
        let all: Vec<&Settings> =
            routes.iter().map(|route| &*route.settings).chain([&*app.settings]).collect();
        in_lists(&app.settings)
            .chain(without_effect(&all))
            .for_each(|mistake| report(&section.place, mistake));
        if section.route.path.contains(',') {
            report(
                &section.place,
                ("path", "an application has only one path; use routes for several".into()),
            );
        }
        for (index, route) in section.routes.iter().enumerate() {
            let mut mistakes: Vec<Mistake> =
                in_lists(all[index]).chain(without_effect(&[all[index]])).collect();
            mistakes.extend(route.matcher().mistakes());
            mistakes.extend(hidden(route, &section.routes[..index]));
            mistakes.extend(misplaced(route, section, sections));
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

fn in_lists(settings: &Settings) -> impl Iterator<Item = Mistake> {
    let access = &settings.handling.access;
    let [allow, deny] = [&access.allow, &access.deny].map(|rule| rule.value().map_or(&[][..], Vec::as_slice));
    let is_everyone = |network: &Network| {
        network.contains(Ipv4Addr::UNSPECIFIED.into()) && network.contains(Ipv4Addr::BROADCAST.into())
    };
    let is_specific = |network: &Network| !matches!(&*network.to_string(), "0.0.0.0/0" | "::/0");
    let lists_clients = allow.iter().any(is_specific);
    let mistakes = [
        (
            lists_clients && allow.iter().any(is_everyone),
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
fn without_effect(users: &[&Settings]) -> Vec<Mistake> {
    let has_limit = users.iter().any(|settings| settings.rules.rate_limit.is_some());
    let has_service = users.iter().any(|settings| settings.handling.access.forward_auth.value().is_some());
    let pairs = [
        (has_limit, "rate-limit-burst", "rate-limit"),
        (has_service, "forward-auth-headers", "forward-auth"),
    ];
    let unused = pairs.into_iter().filter(|(is_on, ..)| !is_on);
    unused.map(|(_, key, guard)| (key, format!("{key} has no effect without {guard}"))).collect()
}

/// Finds a guard that an earlier route overrides for all its requests.
fn hidden(route: &RouteSection, earlier: &[RouteSection]) -> Option<Mistake> {
    let matcher = route.matcher();
    (1..).zip(earlier).filter(|(_, other)| other.matcher().includes(&matcher)).find_map(|(number, other)| {
        let mut overridden =
            ACCESS_KEYS.into_iter().chain(["rate-limit"]).filter(|key| other.place.sets(key));
        let key = overridden.find(|key| route.place.sets(key))?;
        Some((
            key,
            format!("{key} never applies, because route {number} decides first; move this route above it"),
        ))
    })
}

/// Finds a route for paths that do not reach its application.
fn misplaced(route: &RouteSection, own: &Section, sections: &[Section]) -> Option<Mistake> {
    let matcher = route.matcher();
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
    let other = sections.iter().find(|Section { route: other, .. }| {
        let shares_host =
            other.hosts == own.route.hosts || other.hosts.iter().any(|host| own.route.hosts.contains(host));
        shares_host && other.path.len() > own.route.path.len() && has_path_in(&other.path)
    })?;
    Some(("path", format!("requests for this path go to [app.{}]; move the route there", other.place.name)))
}
