//! Builds the settings of each application. This includes resolving the directory, the environment variables and the image for
//! the application's next version. A version is a set of replicas that one deploy has started.

use super::config::replica_env;
use super::env_file;
use super::handling_options::Replicas;
use super::options::{Section, Serve};
use super::state::State;
use balancer::{Application, Config, Driver, History};
use cli::process::logs::{self, Level};
use reactor::{Account, ExitError};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

impl Serve {
    /// Returns the top-level settings, which contain the settings of each application. `running` holds the names of the
    /// applications that already have a running version.
    ///
    /// One broken application must not keep the balancer from restarting or from deploying the others. So a missing directory, env
    /// file or user is an error only if a reload adds the application.
    pub(super) fn all_config(
        &self,
        (traffic, admin): (SocketAddr, SocketAddr),
        cores: usize,
        state: &Arc<State>,
        running: &BTreeSet<Box<str>>,
    ) -> Result<Config, ExitError> {
        let mut config = self.config(traffic, admin, cores)?;
        config.host = Some(state.clone());
        config.has_sites = self.has_sites()?;
        config.allows_no_sites = self.allow_no_sites;
        // The replicas of all applications inherit the environment from the top-level settings.
        config.replicas.inherited_variables = replica_env();
        let secrets = self.paths_to_hide();
        let Some(sections) = &self.sections else {
            self.check_demo_protocol(&config)?;
            self.read_replica_files(&mut config, state)?;
            if self.hide_keys {
                config.replicas.hidden_paths = secrets;
            }
            // Without sections, no shell starts the replicas.
            warn_of_lost_variables("--replica-env-file", &config, true);
            return Ok(config);
        };
        let application = |section: &Section| {
            let Section { place, route, args, .. } = section;
            let mut own =
                section.config(args.config(traffic, admin, cores).map_err(|error| place.locate(error))?)?;
            let is_running = running.contains(&*place.name);
            let (saved, unreadable) = match state.load(&place.name) {
                Ok(saved) => (saved, None),
                Err(error) if sections.len() == 1 && !is_running => return Err(error),
                Err(error) => (None, Some(error.sentence.into())),
            };
            let problem = match args.prepare_version(&mut own, state) {
                Ok(()) => None,
                Err(error) if running.is_empty() || is_running || has_deploys(saved.as_ref()) => {
                    Some(cli::options::environment::conceal(&place.locate(error).sentence).into())
                }
                Err(error) => return Err(place.locate(error)),
            };
            if args.hide_keys {
                own.replicas.hidden_paths.clone_from(&secrets);
            }
            let mut app = Application::new(&place.name, route.clone(), own);
            app.image_id = args.image_id(&app.config);
            app.problem = unreadable.or(problem);
            app.saved = saved;
            Ok(app)
        };
        let applications: Arc<[Application]> = sections.iter().map(application).collect::<Result<_, _>>()?;
        config.replicas.has_bash = Path::new("/bin/bash").exists();
        for app in applications.iter() {
            let file = format!("the replica-env-file of {}", app.name);
            warn_of_lost_variables(&file, &app.config, config.replicas.has_bash);
        }
        config.applications = Some(applications);
        config.admin.control_on_traffic_port = false;
        Ok(config)
    }

    /// Returns the application of these options without its problem, if that has ended.
    pub(super) fn repair(&self, app: &Application, state: &State) -> Option<Application> {
        let mut config = Config::clone(&app.config);
        self.prepare_version(&mut config, state).ok()?;
        let mut repaired = Application::new(&app.name, app.route.clone(), config);
        repaired.saved = state.load(&app.name).ok()?;
        repaired.image_id = self.image_id(&repaired.config);
        Some(repaired)
    }

    fn prepare_version(&self, config: &mut Config, state: &State) -> Result<(), ExitError> {
        self.read_replica_files(config, state)?;
        find_user(config)?;
        pin_directory(config)
    }

    fn image_id(&self, config: &Config) -> Option<Box<str>> {
        let Driver::Docker(docker) = &config.replicas.driver else { return None };
        self.replica.engine.sweep().image_id(&docker.image)
    }

    fn read_replica_files(&self, config: &mut Config, state: &State) -> Result<(), ExitError> {
        let driver = &config.replicas.driver;
        // Set the socket directory even if the configured command does not need it, because an earlier version of the application
        // may use Unix sockets.
        let sockets = state.socket_directory();
        config.lifecycle.user_sockets = state.user_sockets().and_then(|path| Some(path.to_str()?.into()));
        config.replicas.socket_directory = if driver.has_sockets() && config.lifecycle.user.is_none() {
            Some(sockets?)
        } else {
            sockets.ok()
        };
        if let (Some(path), Driver::Process { .. }) = (&self.replica.replica_directory, driver) {
            let absolute = std::path::absolute(path).ok().filter(|path| path.is_dir());
            config.replicas.directory =
                Some(absolute.ok_or_else(|| no_directory(path))?.to_string_lossy().into());
        }
        if let (Some(path), Driver::Process { .. } | Driver::Docker(_)) =
            (&self.replica.replica_env_file, driver)
        {
            config.replicas.variables = env_file::read(path)
                .map_err(|why| ExitError::misuse(format!("--replica-env-file {}: {why}", path.display())))?;
        }
        Ok(())
    }
}

/// Logs each variable of an environment file that the replicas will not get. `keeps_all_names` is false if they start under `/bin/sh`.
fn warn_of_lost_variables(file: &str, config: &Config, keeps_all_names: bool) {
    let driver @ Driver::Process { .. } = &config.replicas.driver else { return };
    for (name, _) in &config.replicas.variables {
        let why = match &**name {
            "PORT" | "HOST" if !driver.has_sockets() => "is replaced by the address of each replica",
            name if !keeps_all_names && name.contains(['.', '-']) => {
                "may be dropped until /bin/bash is installed"
            }
            _ => continue,
        };
        logs::say(Level::Warn, &format!("{name} in {file} {why}"));
    }
}

impl Section {
    /// Adds what only a section can have to the settings of its options.
    fn config(&self, mut own: Config) -> Result<Config, ExitError> {
        let Self { place, route, routes, lifecycle, args } = self;
        own.lifecycle = lifecycle.clone();
        own.replicas.trust.name = place.name.to_string().into();
        let replicas = args.replica_kind(true)?;
        if own.rules.redirect_all_of(route) {
            own.replicas.count = 0;
        } else if replicas == Replicas::None {
            let only_refuses = place.sets("deny") && args.handling.denies_all();
            if own.handling.files.is_none()
                && routes.is_empty()
                && lifecycle.workers.is_empty()
                && !only_refuses
            {
                return Err(place.error_at("", "there are no replicas: set replica-command, docker-image or replica-address, or serve `files`"));
            }
            own.replicas.count = 0;
            own.replicas.driver = Driver::Process { command: Vec::new(), ports: args.replica.replica_ports };
            own.replicas.shows_output = true;
            own.handling.lacks_replicas = true;
        } else {
            args.check_demo_protocol(&own).map_err(|error| place.locate(error))?;
        }
        let stripped = if route.strips_path { &*route.path } else { "" };
        let loaded = (1..).zip(routes).map(|(number, route)| {
            route.load(&own, stripped, replicas, number).map_err(|error| route.place.locate(error))
        });
        own.handling.routes = loaded.collect::<Result<_, _>>()?;
        Ok(own)
    }
}

/// Fails if there are applications, and none of them can run.
pub(super) fn require_one_usable(config: &Config) -> Result<(), ExitError> {
    let all = config.applications.as_deref().unwrap_or_default();
    let cannot_run = |app: &Application| app.problem.is_some() && !has_deploys(app.saved.as_ref());
    match all.first().and_then(|app| app.problem.as_deref()) {
        Some(problem) if all.iter().all(cannot_run) => Err(ExitError::misuse(problem)),
        _ => Ok(()),
    }
}

fn find_user(config: &Config) -> Result<(), ExitError> {
    let account = config.lifecycle.user.as_deref().map(Account::find).transpose();
    account.map(drop).map_err(|error| ExitError::misuse(format!("--replica-user: {error}")))
}

fn has_deploys(saved: Option<&History>) -> bool {
    saved.is_some_and(History::has_deploys)
}

/// Resolves the symbolic links in the path of the replicas' directory, so that a version keeps its directory if a link changes
/// later. If a word of a command begins with the unresolved path, that prefix is replaced by the resolved path too.
fn pin_directory(config: &mut Config) -> Result<(), ExitError> {
    let (Some(directory), Driver::Process { command, .. }) =
        (&mut config.replicas.directory, &mut config.replicas.driver)
    else {
        return Ok(());
    };
    let written = Path::new(&**directory);
    let resolved = written.canonicalize().map_err(|_| no_directory(written))?;
    let lifecycle = &mut config.lifecycle;
    let commands = lifecycle.workers.iter_mut().chain(&mut lifecycle.release_command).chain([command]);
    for word in commands.flatten().filter(|_| resolved != written) {
        let rest = word.strip_prefix(directory.trim_end_matches('/'));
        if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            *word = format!("{}{rest}", resolved.display()).into();
        }
    }
    *directory = resolved.to_string_lossy().into();
    Ok(())
}

fn no_directory(path: &Path) -> ExitError {
    ExitError::misuse(format!("--replica-directory {} is not a directory", path.display()))
}
