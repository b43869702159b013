//! What keeps jobs from the files of their node: tokens, the cluster's key, what other jobs were sent with.

use super::NodeOptions;
use crate::logs::{self, Level};
use crate::user_namespaces;
use reactor::ExitError;
use reactor::doctor::Finding;
use reactor::supervisor::Isolation;
use std::path::Path;

/// How jobs of this node are kept apart. Where there are tokens, others than whoever started it send them: then it has to
/// hold. Where there are none, jobs are the operator's own, and may do what he may.
pub(in crate::scheduler) fn of_node(asked: &NodeOptions, data: &Path) -> Result<Isolation, ExitError> {
    let work = &asked.work;
    let Some(tokens) = work.auth_file.as_ref().filter(|_| !work.allow_unrestricted) else {
        // `up` has said it for all its nodes.
        if asked.hide.is_empty() {
            warn_of_root();
        }
        return Ok(Isolation::default());
    };
    reactor::create_private_folder(data)
        .map_err(|error| ExitError::unreadable(format!("{}: {error}", data.display())))?;
    let mut hidden = vec![tokens.clone(), data.to_owned()];
    hidden.extend(asked.key_file.iter().chain(&asked.hide).cloned());
    Isolation::new(&hidden).and_then(Isolation::tried).map_err(|error| {
        ExitError::machine(user_namespaces::explained(format!(
            "jobs could read the tokens ({error}): close their file to others (chmod 600) and start this as root, or \
             add --allow-unrestricted"
        )))
    })
}

/// Says that jobs run as root, if they do.
pub(in crate::scheduler) fn warn_of_root() {
    if is_root() {
        logs::say(Level::Warn, "jobs run as root; with --auth-file each has a user of its own");
    }
}

fn is_root() -> bool {
    Isolation::new(&[]).is_ok_and(|isolation| isolation.has_users())
}

/// What `doctor` says of it. Whoever runs jobs without tokens needs none of it, so nothing of it is amiss.
pub(in crate::scheduler) fn finding() -> Finding {
    // Where each job has a user of its own, files that are closed to others need no hiding.
    let hidden = if is_root() { Vec::new() } else { vec![std::env::temp_dir()] };
    let found = match Isolation::new(&hidden).and_then(Isolation::tried) {
        Ok(_) if is_root() => "they run as root; with --auth-file each has a user of its own".to_owned(),
        Ok(_) => "they run as you; with --auth-file they read neither tokens nor data".to_owned(),
        Err(error) => user_namespaces::explained(format!(
            "they run as you, and with --auth-file only by --allow-unrestricted: {error}"
        )),
    };
    Finding { name: "jobs", ok: true, found, mend: None }
}
