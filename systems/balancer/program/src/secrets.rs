//! Chooses the files that the processes of an application must not read: the balancer's tokens, its private keys, and the versions that
//! it has saved. The supervisor hides them from each process that runs as the balancer's user.

use super::options::Serve;
use balancer::{Config, Driver};
use cli::process::logs::{self, Level};
use cli::sandbox::user_namespaces;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Further keys stay readable, because all paths must fit into one message to the supervisor, and each costs a process two mounts.
const PATHS_MAX: usize = 200;

/// The characters that may surround a path in an argument, a script or a variable.
const SEPARATORS: [char; 13] = [' ', '\t', '\n', '=', ',', ':', ';', '\'', '"', '(', ')', '<', '>'];

/// The outcome of [`try_hiding`]. It stays empty in `balancer check`.
static HIDING: OnceLock<Result<(), String>> = OnceLock::new();

/// Finds out whether this machine can hide files. Call this before any thread is started.
pub(super) fn try_hiding() {
    HIDING.get_or_init(|| {
        reactor::supervisor::check_hiding().map_err(|error| user_namespaces::explained(error.to_string()))
    });
}

/// The absolute paths to hide.
pub(super) struct Secrets(Vec<Box<str>>);

impl Secrets {
    /// Returns no paths if this machine cannot hide them.
    pub(super) fn of(args: &Serve) -> Self {
        if HIDING.get() != Some(&Ok(())) {
            return Self(Vec::new());
        }
        let state = args
            .state_directory()
            .into_iter()
            .flat_map(|state| ["acme", "apps"].map(|name| state.join(name)));
        let paths = state.chain(args.secret_files().into_iter().take(PATHS_MAX).cloned());
        Self(paths.filter_map(|path| Some(std::path::absolute(path).ok()?.to_str()?.into())).collect())
    }

    /// Hides the paths from an application, whose options are `args`.
    pub(super) fn hide_from(&self, app: &mut Config, args: &Serve) {
        if args.hide_keys {
            app.replicas.hidden_paths.clone_from(&self.0);
            reveal_named(app);
        }
    }
}

/// Gives an application back the paths that it names itself, and therefore needs.
pub(super) fn reveal_named(app: &mut Config) {
    if app.replicas.hidden_paths.is_empty() {
        return;
    }
    let named = named_paths(app);
    let is_named = |hidden: PathBuf| named.iter().any(|path| path.starts_with(&hidden));
    app.replicas
        .hidden_paths
        .retain(|path| named.is_empty() || !std::fs::canonicalize(&**path).is_ok_and(is_named));
}

/// Returns an application's directory, and the existing paths that its commands and its env file mention.
fn named_paths(app: &Config) -> Vec<PathBuf> {
    let Driver::Process { command, .. } = &app.replicas.driver else { return Vec::new() };
    let commands = app.lifecycle.workers.iter().chain(&app.lifecycle.release_command).chain([command]);
    let texts = commands.flatten().chain(app.replicas.variables.iter().map(|(_, value)| value));
    let words = texts.flat_map(|text| text.split(SEPARATORS).chain([&**text])).chain(["."]);
    let directory = Path::new(app.replicas.directory.as_deref().unwrap_or("."));
    words.collect::<BTreeSet<_>>().into_iter().flat_map(|word| directory.join(word).canonicalize()).collect()
}

impl Serve {
    /// Returns the files with tokens and private keys, without repetitions.
    fn secret_files(&self) -> Vec<&PathBuf> {
        let all = self.sections.iter().flatten().map(|section| &section.args).chain([self]);
        let tokens = self.auth_file.iter().chain(&self.logins.read_token_file);
        let files = tokens.chain(&self.tls.tls_key).chain(all.flat_map(|args| &args.dial.tls_client_key));
        let mut seen = BTreeSet::new();
        files.filter(|file| seen.insert(*file)).collect()
    }

    /// Prepares for the start of processes, and logs it if they will be able to read keys or tokens.
    pub(super) fn prepare_hiding(&self) {
        let mut sections = self.sections.iter().flatten();
        // Only a directory that exists can be hidden, and a deploy will save the variables of env files in this one.
        if sections.clone().any(|section| section.args.replica.replica_env_file.is_some())
            && let Ok(state) = self.state_directory()
        {
            // A deploy reports it if the directory cannot be written.
            let _ = reactor::create_private_folder(&state.join("apps"))
                .and_then(|()| File::open(state)?.sync_all());
        }
        let has_processes =
            (self.sections.is_none() && self.hide_keys && self.replica.replica_command.is_some())
                || sections.any(|section| {
                    let (args, lifecycle) = (&section.args, &section.lifecycle);
                    let has_command = args.replica.replica_command.is_some() || !lifecycle.workers.is_empty();
                    has_command && args.hide_keys && lifecycle.user.is_none()
                });
        let count = self.secret_files().len();
        let why = match HIDING.get() {
            Some(Err(why)) if count > 0 || self.acme.is_enabled() => format!("they cannot be hidden: {why}"),
            _ if count > PATHS_MAX => format!("only {PATHS_MAX} files can be hidden"),
            _ => return,
        };
        if has_processes {
            logs::say(
                Level::Info,
                &format!("replicas without replica-user can read keys and tokens, because {why}"),
            );
        }
    }
}
