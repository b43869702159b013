//! Lets commands take a name, a run's ID or the beginning of an ID in place of a complete ID.

use super::RequestError;
use super::Server;
use super::report::text;
use reactor::ExitError;
use scheduler::JobId;
use web::client::{ClientRequest, percent_encode};

/// The kind of job or run for which a name stands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    NewestJob,
    /// The newest job that has started, and so may have output.
    StartedJob,
    UnfinishedJob,
    NewestRun,
    UnfinishedRun,
}

/// The ID for which a user's text stands.
pub(super) struct Found {
    pub(super) id: String,
    /// The ID of the run, if the text stands for a whole run.
    pub(super) run: Option<String>,
}

/// Calls `act` with the ID that `given` stands for. A complete ID is tried as it is first, because a lookup needs a majority of the nodes.
pub(super) fn with_id(
    server: &Server,
    given: &str,
    wanted: Wanted,
    act: impl Fn(&Found) -> Result<(), RequestError>,
) -> Result<(), ExitError> {
    if !given.is_empty() && JobId::parse(given.split('.').next().unwrap_or_default()).is_none() {
        return Ok(act(&find(server, given, wanted)?)?);
    }
    match act(&Found { id: given.to_owned(), run: None }) {
        Err(error) if error.http_status == Some(404) => {
            act(&find(server, given, wanted).ok().filter(|found| found.id != given).ok_or(error)?)
        }
        result => result,
    }
    .map_err(ExitError::from)
}

/// Returns the ID of the job that `given` stands for, if `given` looks like a part of an ID. Otherwise returns `given`.
pub(super) fn expand_prefix(server: &Server, given: &str) -> String {
    let is_prefix = given.len() >= 4 && given.bytes().all(|byte| byte.is_ascii_hexdigit());
    let found = is_prefix.then(|| find(server, given, Wanted::NewestJob));
    found.and_then(Result::ok).map_or_else(|| given.to_owned(), |found| found.id)
}

fn find(server: &Server, given: &str, wanted: Wanted) -> Result<Found, ExitError> {
    let query = match wanted {
        Wanted::StartedJob => "?prefer=started",
        Wanted::UnfinishedJob | Wanted::UnfinishedRun => "?prefer=unfinished",
        Wanted::NewestJob | Wanted::NewestRun => "",
    };
    let reply = server.json(ClientRequest::get(format!("/api/v1/find/{}{query}", percent_encode(given))))?;
    let id = reply[if matches!(wanted, Wanted::NewestRun | Wanted::UnfinishedRun) { "run" } else { "job" }]
        .as_str();
    let id =
        id.ok_or_else(|| ExitError { status: 1, sentence: format!("the job {given} belongs to no run") })?;
    Ok(Found { id: id.to_owned(), run: (reply["is_run"] == true).then(|| text(&reply["run"])) })
}
