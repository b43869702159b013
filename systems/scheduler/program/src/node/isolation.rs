//! Prevents jobs from reading their node's files: the tokens, the cluster key, TLS keys and the data of other jobs.

use super::NodeOptions;
use cli::process::logs::{self, Level};
use cli::process::temporary::{SHARED_MEMORY, TemporaryFolder};
use cli::sandbox::private_keys;
use cli::sandbox::user_namespaces;
use reactor::ExitError;
use reactor::doctor::Finding;
use reactor::supervisor::Isolation;
use std::path::{Path, PathBuf};
use tls::TlsConfig;

/// Returns the isolation for this node's jobs. With `--auth-file`, other people submit jobs, so isolation is required unless
/// `--allow-unrestricted` is set. Without `--auth-file`, jobs are the operator's own and run with the operator's
/// permissions.
pub(crate) fn of_node(args: &NodeOptions, data: &Path, tls: &TlsConfig) -> Result<Isolation, ExitError> {
    let work = &args.work;
    let Some(tokens) = work.auth_file.as_ref().filter(|_| !work.allow_unrestricted) else {
        // `--hide` is an internal option that `scheduler up` passes to its nodes. `up` itself warns if jobs run as root, so its
        // nodes do not repeat the warning.
        if args.hide.is_empty() && args.foreground.is_none() {
            warn_of_root();
        }
        return Ok(Isolation::default());
    };
    reactor::create_private_folder(data)
        .map_err(|error| ExitError::unreadable(format!("{}: {error}", data.display())))?;
    let mut hidden = vec![tokens.clone(), data.to_owned()];
    hidden.extend(args.key_file.iter().chain(&work.logins.read_token_file).chain(&args.hide).cloned());
    let dial = &args.join.dial;
    hidden.extend(dial.tls_client_key.as_ref().or(dial.tls_client_cert.as_ref()).cloned());
    hidden.extend(private_keys::paths_to_hide(tls));
    Isolation::new(&hidden).and_then(Isolation::tried).map_err(|error| {
        ExitError::machine(user_namespaces::explained(format!(
            "jobs could read the tokens ({error}): make the token file private (chmod 600), as well as any keys, and \
             start the node as root, or add --allow-unrestricted"
        )))
    })
}

/// Creates the directory in which each job gets a subdirectory. Without a writable `/tmp`, it is in `data`, unless that is hidden from jobs.
pub(crate) fn jobs_folder(args: &NodeOptions, data: &Path) -> Result<TemporaryFolder, ExitError> {
    let is_isolated = args.work.auth_file.is_some() && !args.work.allow_unrestricted;
    // The runtime reports an unusable data directory.
    let can_use_data = !is_isolated && reactor::create_private_folder(data).is_ok();
    let fallbacks = [can_use_data.then_some(data), Some(Path::new(SHARED_MEMORY))];
    // A job may run as another user, who must be able to traverse this directory.
    let folder = TemporaryFolder::with_fallbacks("ringwise-jobs-", 0o711, &fallbacks)?;
    let real = folder.path().canonicalize().unwrap_or_default();
    let mut hidden = args.hide.iter().map(PathBuf::as_path).chain([data]).flat_map(Path::canonicalize);
    match hidden.find(|path| is_isolated && real.starts_with(path)) {
        Some(path) => Err(ExitError::machine(format!(
            "the temporary directory is in {}, which is hidden from jobs: set TMPDIR to a directory outside it",
            path.display()
        ))),
        None => Ok(folder),
    }
}

/// Logs a warning if jobs run as root.
pub(crate) fn warn_of_root() {
    if is_root() {
        logs::say(Level::Warn, "jobs run as root; with --auth-file, each job runs as a separate user");
    }
}

fn is_root() -> bool {
    Isolation::new(&[]).is_ok_and(|isolation| isolation.has_users())
}

/// Returns the result that the `doctor` command prints for job isolation. The check passes even if isolation is unavailable,
/// because isolation is only needed with `--auth-file`.
pub(crate) fn finding() -> Finding {
    // If each job runs as its own user, file permissions suffice and nothing has to be hidden.
    let hidden = if is_root() { Vec::new() } else { vec![std::env::temp_dir()] };
    let found = match Isolation::new(&hidden).and_then(Isolation::tried) {
        Ok(_) if is_root() => {
            "they run as root; with --auth-file, each job runs as a separate user".to_owned()
        }
        Ok(_) => "they run as you; with --auth-file they cannot read the tokens or the data".to_owned(),
        Err(error) => user_namespaces::explained(format!(
            "they run as you, and --auth-file requires --allow-unrestricted: {error}"
        )),
    };
    Finding { name: "jobs", ok: true, found, mend: None }
}
