//! Builds the settings of each application. This includes resolving the directory, the environment variables and the image for
//! the application's next version. A version is a set of replicas that one deploy has started.

use super::env_file;
use super::options::{Section, Serve};
use super::state::State;
use balancer::Settings;
use balancer::config::{Application, Driver, History};
use reactor::ExitError;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

impl Serve {
    /// Returns the top-level settings, which contain the settings of each application. `running` holds the names of the
    /// applications that already have a running version.
    ///
    /// One broken application must not keep the balancer from restarting or from deploying the others. So a missing directory or env
    /// file is an error only if a reload adds the application, or if no application at all can run.
    pub(super) fn all_settings(
        &self,
        (traffic, admin): (SocketAddr, SocketAddr),
        cores: usize,
        state: &Arc<State>,
        running: &BTreeSet<Box<str>>,
    ) -> Result<Settings, ExitError> {
        let mut settings = self.settings(traffic, admin, cores)?;
        settings.host = Some(state.clone());
        let Some(sections) = &self.sections else {
            self.read_replica_files(&mut settings, state)?;
            return Ok(settings);
        };
        let application = |Section { place, route, args }: &Section| {
            let mut own = args.settings(traffic, admin, cores).map_err(|error| place.locate(error))?;
            // Replicas inherit the environment from the top-level settings, so a copy would only waste memory.
            own.config.replica_env = Vec::new();
            if own.rules.redirect_all_of(route) {
                own.config.replicas = 0;
            } else if !args.names_replicas()? {
                return Err(place.error_at(
                    "",
                    "there are no replicas: set replica-command, docker-image or replica-address",
                ));
            }
            let is_running = running.contains(&*place.name);
            let saved = if is_running { None } else { state.load(&place.name)? };
            let problem =
                match args.read_replica_files(&mut own, state).and_then(|()| pin_directory(&mut own)) {
                    Ok(()) => None,
                    Err(error) if running.is_empty() || is_running || has_deploys(saved.as_ref()) => {
                        Some(place.locate(error).sentence.into())
                    }
                    Err(error) => return Err(place.locate(error)),
                };
            let mut app = Application::new(&place.name, route.clone(), own);
            if let Driver::Docker(docker) = &app.settings.config.driver {
                app.image_id = args.replica.engine.sweep().image_id(&docker.image);
            }
            app.problem = problem;
            app.saved = saved;
            Ok(app)
        };
        let applications: Arc<[Application]> = sections.iter().map(application).collect::<Result<_, _>>()?;
        let cannot_run = |app: &Application| app.problem.is_some() && !has_deploys(app.saved.as_ref());
        if running.is_empty()
            && applications.iter().all(cannot_run)
            && let Some(problem) = applications.first().and_then(|app| app.problem.as_deref())
        {
            return Err(ExitError::misuse(problem));
        }
        settings.applications = Some(applications);
        settings.has_bash = Path::new("/bin/bash").exists();
        settings.config.control_on_traffic_port = false;
        Ok(settings)
    }

    fn read_replica_files(&self, settings: &mut Settings, state: &State) -> Result<(), ExitError> {
        let driver = &settings.config.driver;
        // Set the socket directory even if the configured command does not need it, because an earlier version of the application
        // may use Unix sockets.
        let sockets = state.socket_directory();
        settings.socket_directory = if driver.has_sockets() { Some(sockets?) } else { sockets.ok() };
        if let (Some(path), Driver::Process { .. }) = (&self.replica.replica_directory, driver) {
            let absolute = std::path::absolute(path).ok().filter(|path| path.is_dir());
            settings.replica_directory =
                Some(absolute.ok_or_else(|| no_directory(path))?.to_string_lossy().into());
        }
        if let (Some(path), Driver::Process { .. } | Driver::Docker(_)) =
            (&self.replica.replica_env_file, driver)
        {
            settings.replica_variables = env_file::read(path)
                .map_err(|why| ExitError::misuse(format!("--replica-env-file {}: {why}", path.display())))?;
        }
        Ok(())
    }
}

fn has_deploys(saved: Option<&History>) -> bool {
    saved.is_some_and(History::has_deploys)
}

/// Resolves the symbolic links in the path of the replicas' directory, so that a version keeps its directory if a link changes
/// later. If a word of the replica command begins with the unresolved path, that prefix is replaced by the resolved path too.
fn pin_directory(settings: &mut Settings) -> Result<(), ExitError> {
    let (Some(directory), Driver::Process { command, .. }) =
        (&mut settings.replica_directory, &mut settings.config.driver)
    else {
        return Ok(());
    };
    let written = Path::new(&**directory);
    let resolved = written.canonicalize().map_err(|_| no_directory(written))?;
    for word in command.iter_mut().filter(|_| resolved != written) {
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
