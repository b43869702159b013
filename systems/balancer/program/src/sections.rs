//! Reads the `[app.NAME]` sections of the configuration file, and checks that their routes are unambiguous.

use super::option_values::{route_host, route_path};
use super::options::{
    DriverName, HeaderOptions, HealthOptions, ReplicaOptions, Section, Serve, TimeoutOptions,
};
use super::rule_options::RuleOptions;
use balancer::config::Route;
use balancer::control::replica_names::is_hostname;
use clap::builder::BoolishValueParser;
use clap::{ArgMatches, Args, Command, FromArgMatches as _};
use cli::options::sections::{self, Place};
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};

/// The keys that exist only in sections.
#[derive(Args)]
struct RouteOptions {
    #[arg(long, value_delimiter = ',', value_parser = route_host)]
    host: Vec<Box<str>>,
    #[arg(long, value_parser = route_path)]
    path: Option<Box<str>>,
    #[arg(long, value_parser = BoolishValueParser::new())]
    strip_path: Option<bool>,
}

/// Returns the keys that a section may set.
fn section_keys() -> BTreeSet<String> {
    let groups = [
        RouteOptions::augment_args,
        ReplicaOptions::augment_args,
        HealthOptions::augment_args,
        TimeoutOptions::augment_args,
        HeaderOptions::augment_args,
        RuleOptions::augment_args,
    ];
    let others = [
        "drain-timeout",
        "https-redirect",
        "key",
        "load-factor",
        "replica-max",
        "replica-protocol",
        "replica-tls",
        "replicas",
        "ring",
        "slots512-pair",
        "start-batch",
    ];
    // A section cannot set these keys. All applications share the Docker Engine, and the listed limits and
    // timeouts apply before a request's host is known.
    let server_wide =
        ["docker-network", "docker-socket", "head-max", "head-timeout", "headers-max", "idle-timeout"];
    let command = groups.into_iter().fold(Command::new("app"), |command, add| add(command));
    let grouped = command.get_arguments().filter_map(|arg| arg.get_long());
    grouped.filter(|key| !server_wide.contains(key)).chain(others).map(str::to_owned).collect()
}

impl Serve {
    /// Fills `sections` from the configuration file.
    pub(super) fn with_sections(mut self) -> Result<Self, ExitError> {
        let Some(file) = self.common.config.as_ref().filter(|file| file.is_file()) else { return Ok(self) };
        let keys = section_keys();
        let options = RouteOptions::augment_args(Self::augment_args_for_update(Command::new("app")));
        let parsed =
            sections::read(file, options, |arg| arg.get_long().is_some_and(|key| keys.contains(key)))?;
        let sections = parsed.into_iter().map(|(place, matches)| self.section(place, &matches));
        let sections: Vec<Section> = sections.collect::<Result<_, _>>()?;
        check_routes(&sections)?;
        check_redirect_loops(&sections)?;
        self.sections = (!sections.is_empty()).then_some(sections);
        Ok(self)
    }

    fn section(&self, place: Place, matches: &ArgMatches) -> Result<Section, ExitError> {
        if !is_hostname(&place.name) || place.name.contains('.') {
            return Err(place.error_at(
                "",
                "a name has up to 63 letters, digits, - and _, and begins with a letter or digit",
            ));
        }
        let invalid = |error: clap::Error| place.error_at("", &error.to_string());
        let mut args = self.clone();
        args.replica.forget_other_drivers(matches);
        args.update_from_arg_matches(matches).map_err(invalid)?;
        let RouteOptions { host, path, strip_path } =
            RouteOptions::from_arg_matches(matches).map_err(invalid)?;
        if host.is_empty() && matches.contains_id("host") {
            return Err(place.error_at("host", "the list of hosts is empty; omit it to match every host"));
        }
        let mut route = Route::default();
        route.hosts = if host.iter().any(|host| &**host == "*") { Vec::new() } else { host };
        route.path = path.unwrap_or_default();
        route.strips_path = strip_path.unwrap_or(false);
        // Only the section's own redirects are checked, because an inherited top-level rule may be meant for
        // another application.
        if matches.contains_id("redirect") && !args.rules.redirects().all(|rule| rule.applies_to(&route)) {
            return Err(place.error_at(
                "redirect",
                "a redirect is for a host that this application does not serve: add it to `host`",
            ));
        }
        Ok(Section { place, route, args })
    }

    /// Returns the options of each application, or the top-level options if there are no sections.
    pub(super) fn of_each_application(&self) -> impl Iterator<Item = &Self> {
        self.sections
            .iter()
            .flatten()
            .map(|section| &section.args)
            .chain(self.sections.is_none().then_some(self))
    }

    pub(super) fn has_containers(&self) -> bool {
        self.of_each_application().any(|args| matches!(args.driver_name(), Ok(DriverName::Docker)))
    }
}

impl ReplicaOptions {
    /// Clears the inherited options that select a driver, if the section has its own command, addresses or
    /// image.
    fn forget_other_drivers(&mut self, section: &ArgMatches) {
        if ["replica_command", "replica_address", "docker_image"].iter().any(|id| section.contains_id(id)) {
            self.driver = None;
            self.replica_command = None;
            self.replica_address.clear();
            self.docker_image = None;
            self.docker_seccomp.take_if(|_| !section.contains_id("docker_image"));
        }
    }
}

fn check_redirect_loops(sections: &[Section]) -> Result<(), ExitError> {
    for Section { place, route, args } in sections {
        if args.rules.redirects().any(|rule| rule.loops_in(route, sections.iter().map(|each| &each.route))) {
            return Err(place.error_at(
                "redirect",
                "the target would be redirected again: write the host to redirect before it, or use https-redirect",
            ));
        }
    }
    Ok(())
}

fn check_routes(sections: &[Section]) -> Result<(), ExitError> {
    let mut owners = BTreeMap::new();
    for Section { place, route, .. } in sections {
        for host in route.hosts.iter().map(|host| &**host).chain(route.hosts.is_empty().then_some("*")) {
            if let Some(other) =
                owners.insert((host, &route.path), &place.name).filter(|other| **other != place.name)
            {
                let message = format!(
                    "the route {host}{} is ambiguous, because [app.{other}] has it too: change a host or a path",
                    route.path
                );
                return Err(place.error_at("host", &message));
            }
        }
    }
    Ok(())
}
