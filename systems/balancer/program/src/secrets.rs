//! Chooses the files that the processes of an application must not read: the balancer's tokens, its private keys, and the versions that
//! it has saved. The supervisor hides them from each process that runs as the balancer's user.

use super::options::Serve;
use balancer::{Driver, ReplicaConfig};
use cli::process::logs::{self, Level};
use cli::sandbox::user_namespaces;
use std::collections::BTreeSet;
use std::fs::{self, File};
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

/// Returns the paths to hide from a process that is about to start. The process keeps those that it names, and therefore needs.
///
/// This is decided for each start, because a rollback runs a command and variables that the configuration no longer has.
pub(super) fn hidden_from(process: &ReplicaConfig) -> Vec<Box<str>> {
    let named = named_paths(process);
    let is_needed = |path: PathBuf| named.contains(&path) || is_shared(&path);
    let mut hidden = process.hidden_paths.clone();
    hidden.retain(|path| !fs::canonicalize(&**path).is_ok_and(is_needed));
    hidden
}

/// Whether `path` is an `apps` directory in which the operator keeps applications. The balancer stores only plain files there.
fn is_shared(path: &Path) -> bool {
    path.ends_with("apps")
        && fs::read_dir(path).into_iter().flatten().flatten().any(|entry| entry.path().is_dir())
}

/// Returns a process's directory and the existing paths that its command and its variables mention, with the directories above them.
fn named_paths(process: &ReplicaConfig) -> BTreeSet<PathBuf> {
    let Driver::Process { command, .. } = &process.driver else { return BTreeSet::new() };
    let texts = command.iter().chain(process.variables.iter().map(|(_, value)| value));
    let words: BTreeSet<_> =
        texts.flat_map(|text| text.split(SEPARATORS).chain([&**text])).chain(["."]).collect();
    let directory = Path::new(process.directory.as_deref().unwrap_or("."));
    let paths = words.into_iter().flat_map(|word| directory.join(word).canonicalize());
    paths.flat_map(|path| path.ancestors().map(PathBuf::from).collect::<Vec<_>>()).collect()
}

impl Serve {
    /// Returns the absolute paths of the balancer's secrets, or none if this machine cannot hide them.
    pub(super) fn paths_to_hide(&self) -> Vec<Box<str>> {
        if HIDING.get() != Some(&Ok(())) {
            return Vec::new();
        }
        let state = self.state_directory().ok().filter(|_| self.sections.is_some() || self.acme.is_enabled());
        let directories = state.iter().flat_map(|state| ["acme", "apps"].map(|name| state.join(name)));
        let paths = directories.chain(self.secret_files().into_iter().take(PATHS_MAX).cloned());
        paths.filter_map(|path| Some(std::path::absolute(path).ok()?.to_str()?.into())).collect()
    }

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
