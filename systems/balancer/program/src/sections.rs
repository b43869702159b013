//! Reads the `[app.NAME]` sections of the configuration file and of its includes, and checks that their routes are unambiguous.

use super::command_line::shell_free_words;
use super::handling_options::{HandlingOptions, default_buffer_memory, default_file_cache};
use super::includes;
use super::option_values::{route_host, route_path, user_name};
use super::options::{
    DriverName, HeaderOptions, HealthOptions, Protocol, ReplicaOptions, RouteSection, Section, Serve,
    TimeoutOptions,
};
use super::routes;
use super::rule_options::RuleOptions;
use balancer::{Lifecycle, Redirect, Route, is_hostname};
use clap::builder::BoolishValueParser;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches as _};
use cli::options::sections::{self, Grammar, Place};
use cli::security::tls_options::DialOptions;
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

/// The keys that exist only in sections.
#[derive(Args)]
struct SectionKeys {
    #[arg(long, value_delimiter = ',', value_parser = route_host)]
    host: Vec<Box<str>>,
    #[arg(long, value_parser = route_path)]
    path: Option<Box<str>>,
    #[arg(long, value_parser = BoolishValueParser::new())]
    strip_path: Option<bool>,
    #[arg(long, value_parser = BoolishValueParser::new(), conflicts_with_all = ["host", "path"])]
    internal: Option<bool>,
    #[arg(long, value_parser = user_name)]
    replica_user: Option<Box<str>>,
    #[arg(long)]
    release_command: Option<String>,
    #[arg(long)]
    worker_command: Vec<String>,
    #[arg(long, value_parser = BoolishValueParser::new())]
    stop_first: Option<bool>,
}

impl SectionKeys {
    fn lifecycle(&self, args: &Serve, place: &Place) -> Result<Lifecycle, ExitError> {
        let driver = args.driver_name().map_err(|error| place.locate(error))?;
        let for_processes =
            ["replica-user", "release-command", "worker-command"].into_iter().find(|key| place.sets(key));
        if let Some(key) = for_processes.filter(|_| driver != DriverName::Process) {
            return Err(
                place.error_at(key, &format!("{key} cannot be used with replica-address or docker-image"))
            );
        }
        let stops_first = self.stop_first == Some(true);
        if stops_first && driver == DriverName::Static {
            return Err(
                place.error_at("stop-first", "the balancer cannot stop the replicas of replica-address")
            );
        }
        let split = |key, text: &String| {
            shell_free_words(text).map_err(|why| place.error_at(key, &format!("{key}: {why}")))
        };
        Ok(Lifecycle {
            user: self.replica_user.clone(),
            user_sockets: None,
            release_command: self
                .release_command
                .as_ref()
                .map(|text| split("release-command", text))
                .transpose()?,
            workers: self
                .worker_command
                .iter()
                .map(|text| split("worker-command", text))
                .collect::<Result<_, _>>()?,
            stops_first,
        })
    }
}

/// Returns the keys that a section may set.
fn section_keys() -> BTreeSet<String> {
    let groups = [
        SectionKeys::augment_args,
        ReplicaOptions::augment_args,
        HealthOptions::augment_args,
        TimeoutOptions::augment_args,
        HeaderOptions::augment_args,
        RuleOptions::augment_args,
        HandlingOptions::augment_args,
        DialOptions::augment_args,
    ];
    let others = [
        "drain-timeout",
        "hide-keys",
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
    /// Fills `sections` from the configuration file and the files that it includes.
    pub(super) fn with_sections(mut self) -> Result<Self, ExitError> {
        self.handling.share_lists(|_| false);
        self.rules.share_lists(|_| false);
        let file = self.common.config.as_deref().filter(|file| file.is_file());
        if file.is_none() && self.include.is_empty() {
            return Ok(self);
        }
        let included = includes::find(file, &self.include)?;
        let keys = section_keys();
        let options = SectionKeys::augment_args(Self::augment_args_for_update(Command::new("app")));
        let is_allowed = |arg: &Arg| arg.get_long().is_some_and(|key| keys.contains(key));
        let (route_options, is_route_key) = routes::grammar();
        let of_route = Grammar { options: route_options, is_allowed: &is_route_key };
        let parsed = sections::read(file, &included, Grammar { options, is_allowed: &is_allowed }, of_route)?;
        let inherited = self.inherited();
        let sections: Vec<Section> =
            parsed.into_iter().map(|each| inherited.section(each)).collect::<Result<_, _>>()?;
        routes::check_targets(&sections)?;
        check_routes(&sections)?;
        check_redirect_loops(&sections)?;
        self.sections = (!sections.is_empty() || !self.include.is_empty()).then_some(sections);
        Ok(self)
    }

    /// Whether these options describe anything to serve, other than the demo replicas.
    pub(super) fn has_sites(&self) -> Result<bool, ExitError> {
        Ok(match &self.sections {
            Some(sections) => !sections.is_empty(),
            None => {
                self.names_replicas()?
                    || self.handling.directory().is_some()
                    || self.rules.load(false)?.redirect_all_of(&Route::default())
            }
        })
    }

    /// Returns the options with which each section begins. They omit the long lists and the files that only the server as a whole uses.
    fn inherited(&self) -> Self {
        let mut args = self.clone();
        // One certificate shows that TLS is on.
        args.tls.tls_cert.truncate(1);
        args.tls.tls_key.clear();
        args.common.host_names.clear();
        args.include.clear();
        args.auth_file = None;
        args.logins.read_token_file = None;
        // These defaults read several files of the cgroup, which each section would otherwise do again.
        args.buffer_memory.get_or_insert_with(default_buffer_memory);
        args.file_cache.get_or_insert_with(default_file_cache);
        args
    }

    fn section(&self, parsed: sections::Section) -> Result<Section, ExitError> {
        let sections::Section { place, ref matches, routes } = parsed;
        if !is_hostname(&place.name) || place.name.contains('.') {
            return Err(place.error_at(
                "",
                "a name has up to 63 letters, digits, - and _, and begins with a letter or digit",
            ));
        }
        // TOML creates the section of a route implicitly, so a misspelled name would silently move the route and its access rules.
        if !matches.args_present() && !routes.is_empty() {
            return Err(place.error_at(
                "",
                "only routes have this name: check its spelling, or give the section a key such as host",
            ));
        }
        let invalid = |error: clap::Error| place.error_at("", &error.to_string());
        let mut args = self.clone();
        args.replica.forget_other_drivers(matches);
        // An inherited key belongs to the inherited certificate.
        args.dial.tls_client_key.take_if(|_| place.sets("tls-client-cert"));
        args.update_from_arg_matches(matches).map_err(invalid)?;
        args.check_allow_list(&place).map_err(|why| place.error_at("allow", &why))?;
        args.handling.share_lists(|key| place.sets(key));
        args.rules.share_lists(|key| place.sets(key));
        let for_fastcgi = ["fastcgi-root", "fastcgi-param"].into_iter().find(|key| place.sets(key));
        if let Some(key) = for_fastcgi.filter(|_| args.replica_protocol != Protocol::FastCgi) {
            return Err(place.error_at(key, &format!("{key} needs replica-protocol = \"fastcgi\"")));
        }
        let keys = SectionKeys::from_arg_matches(matches).map_err(invalid)?;
        let lifecycle = keys.lifecycle(&args, &place)?;
        // An application that must stop first locks its data, so a second replica could not start.
        if lifecycle.stops_first && !place.sets("replicas") {
            args.replicas = Some(1);
        }
        if lifecycle.stops_first && args.timeouts.queue_timeout.is_none() {
            args.timeouts.queue_timeout = Some(args.stop_times().stop_first_queue());
        }
        let SectionKeys { host, path, strip_path, internal, .. } = keys;
        if host.is_empty() && matches.contains_id("host") {
            return Err(place.error_at("host", "the list of hosts is empty; omit it to match every host"));
        }
        let has_only_workers =
            !lifecycle.workers.is_empty() && !args.names_replicas()? && args.handling.directory().is_none();
        let route = Route {
            hosts: if host.iter().any(|host| &**host == "*") { Vec::new() } else { host },
            path: path.unwrap_or_default(),
            strips_path: strip_path.unwrap_or(false),
            is_internal: internal.unwrap_or(has_only_workers && routes.is_empty() && !place.sets("host")),
        };
        // Only the section's own redirects are checked, because an inherited top-level rule may be meant for
        // another application.
        if matches.contains_id("redirect") && !Redirect::all_apply_to(args.rules.redirects().iter(), &route) {
            return Err(place.error_at(
                "redirect",
                "a redirect is for a host that this application does not serve: add it to `host`",
            ));
        }
        let routes =
            routes.into_iter().map(|(place, matches)| RouteSection::new(&args, &route.path, place, &matches));
        Ok(Section { routes: routes.collect::<Result<_, _>>()?, place, route, lifecycle, args })
    }

    /// An empty list could mean everybody or nobody.
    pub(super) fn check_allow_list(&self, place: &Place) -> Result<(), String> {
        match place.sets("allow") && self.handling.has_empty_allow_list() {
            true => Err(r#"the list is empty; write allow = "all" or deny = "all""#.into()),
            false => Ok(()),
        }
    }

    /// Returns the rules of each application and route.
    pub(super) fn rules_of_sections(&mut self) -> impl Iterator<Item = &mut RuleOptions> {
        self.sections.iter_mut().flatten().flat_map(|Section { args, routes, .. }| {
            routes.iter_mut().map(|route| &mut route.args).chain([args]).map(|args| &mut args.rules)
        })
    }

    /// Returns the options of each application, or the top-level options if there are no sections.
    pub(super) fn of_each_application(&self) -> impl Iterator<Item = &Self> {
        self.sections
            .iter()
            .flatten()
            .map(|section| &section.args)
            .chain(self.sections.is_none().then_some(self))
    }

    pub(super) fn has_only_containers(&self) -> bool {
        self.of_each_application().all(|args| matches!(args.driver_name(), Ok(DriverName::Docker)))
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
    let find_loop = Redirect::loop_finder(sections.iter().map(|section| &section.route));
    // Many sections may inherit one list, so each list is examined once. Lists and routes are identified by their addresses.
    let mut loops_of_lists = BTreeMap::new();
    for Section { place, route, args, .. } in sections {
        let rules = args.rules.redirects();
        let loops: &BTreeSet<_> = loops_of_lists
            .entry(ptr::from_ref(rules))
            .or_insert_with(|| rules.iter().filter_map(&find_loop).map(ptr::from_ref).collect());
        if loops.contains(&ptr::from_ref(route)) {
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
    for Section { place, route, .. } in sections.iter().filter(|section| !section.route.is_internal) {
        for host in route.hosts.iter().map(|host| &**host).chain(route.hosts.is_empty().then_some("*")) {
            if let Some(other) =
                owners.insert((host, &route.path), place).filter(|other| other.name != place.name)
            {
                let file = (other.file() != place.file()).then(|| format!(" in {}", other.file().display()));
                let message = format!(
                    "the route {host}{} is ambiguous, because [app.{}]{} has it too: change a host or a path",
                    route.path,
                    other.name,
                    file.unwrap_or_default()
                );
                return Err(place.error_at("host", &message));
            }
        }
    }
    Ok(())
}
