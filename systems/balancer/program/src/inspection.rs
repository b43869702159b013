//! Finds the program's entries for the list of [problems](Problem).

use super::access_log::lock;
use super::check::{files_problem, handlings, passwords_problem};
use super::guard_warnings;
use super::log_losses::recent_losses;
use super::options::Serve;
use super::state::State;
use balancer::{Application, Config, Handling, Host as _, Inspector, Kind, Problem, RequestBuffering};
use cli::process::logs::{self, Level};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::os::unix::process::parent_id;
use std::sync::{Arc, Mutex, OnceLock};

/// The ID of the process that has started this one. In a hot upgrade, that is the predecessor.
static FIRST_PARENT: OnceLock<u32> = OnceLock::new();

/// Gives the settings their inspector, and logs the probable mistakes in the configuration.
pub(super) fn attach(config: &mut Config, args: &Serve, state: &Arc<State>) {
    FIRST_PARENT.get_or_init(parent_id);
    let warnings = guard_warnings::find(args, config);
    warnings.iter().for_each(|warning| logs::say(Level::Warn, warning));
    let mistake = |text| {
        Problem::new("", Kind::Configuration, "a setting is probably a mistake", text).already_logged()
    };
    let mistakes = warnings.iter().map(mistake).collect();
    let apps = config.applications.as_deref().unwrap_or_default().iter();
    let broken = apps.zip(args.of_each_application()).filter(|(app, _)| app.problem.is_some());
    let broken = broken.map(|(app, args)| (app.name.clone(), args.clone())).collect();
    config.inspector = Some(Arc::new(MachineInspector { state: state.clone(), mistakes, broken }));
}

struct MachineInspector {
    state: Arc<State>,
    mistakes: Vec<Problem>,
    /// The options of the applications that have a problem.
    broken: BTreeMap<Box<str>, Serve>,
}

/// Omits the options, which may hold secrets.
impl std::fmt::Debug for MachineInspector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MachineInspector").finish_non_exhaustive()
    }
}

impl Inspector for MachineInspector {
    fn inspect(&self, config: &Config) -> Vec<Problem> {
        let apps: Vec<(&str, &Config)> = match &config.applications {
            Some(apps) => apps.iter().map(|app| (&*app.name, &*app.config)).collect(),
            None => vec![("", config)],
        };
        let mut found: BTreeSet<Problem> = self.mistakes.iter().cloned().chain(recent_losses()).collect();
        let mut add = |app, summary, text: Option<String>| {
            found.extend(text.map(|text| {
                Problem::new(app, Kind::File, summary, cli::options::environment::conceal(&text))
            }))
        };
        // Many applications may share one large password file.
        let mut password_files = BTreeMap::new();
        for &(name, app) in &apps {
            add(name, "the directory for sockets is unusable", self.state.socket_problem(app));
            for handling in handlings(app) {
                warn_of_slow_files(handling);
                add(name, "a directory or its fallback cannot be served", files_problem(handling));
                let file = password_files.entry(handling.access.passwords.value());
                add(
                    name,
                    "a password file is unusable",
                    file.or_insert_with(|| passwords_problem(handling)).clone(),
                );
            }
        }
        let buffers = |handling: &Handling| {
            !handling.lacks_replicas
                && (handling.request_buffering != RequestBuffering::Never || !handling.streams_responses)
        };
        if config.buffers.disk > 0 && apps.iter().flat_map(|(_, app)| handlings(app)).any(buffers) {
            add("", "the directory for buffers is unusable", self.buffer_problem());
        }
        found.into_iter().collect()
    }

    fn repair(&self, app: &Application) -> Option<Application> {
        self.broken.get(&app.name)?.repair(app, &self.state)
    }

    fn has_predecessor_exited(&self) -> bool {
        FIRST_PARENT.get().is_some_and(|first| *first != parent_id())
    }
}

/// Logs once for each cause that static files cannot take the fast path. That is no problem for the list, because the files are served.
fn warn_of_slow_files(handling: &Handling) {
    static LOGGED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if let Some(files) = &handling.files
        && let Some(cause) = files.directory.slow_lookup_cause()
        && lock(&LOGGED).insert(cause)
    {
        let root = files.directory.root().display();
        logs::say(
            Level::Warn,
            &format!("the files in {root} take several times more CPU time, because {cause}"),
        );
    }
}

impl MachineInspector {
    fn buffer_problem(&self) -> Option<String> {
        // Only a write detects a full disk. The whole error may name a random file, which would make each result a new problem.
        let written = self.state.temporary_file().and_then(|mut file| file.write_all(&[0]));
        let cause = written.err().filter(|error| !machine::shortage::is_shortage(error))?.kind();
        Some(format!(
            "large bodies cannot be buffered: {cause}; set --state-directory to a writable directory with free space"
        ))
    }
}
