//! `scheduler apply` stores the jobs and schedules of a file in the cluster. `scheduler definitions` lists, shows and
//! deletes the files that were applied.

pub(super) mod conflicts;
mod document;
mod expand;
mod keys;
mod zones;

use super::report::{items, print_reply, table, text, utc};
use super::text_file::read_toml;
use super::{Server, files, item_path};
use clap::{Args, ValueEnum};
use cli::process::logs;
use document::{Document, FileError, check_name};
use reactor::ExitError;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use web::client::ClientRequest;

/// How long `apply` waits for the cluster. The cluster's web front end applies its own timeout when it forwards the request to a node. This
/// value exceeds that timeout, even for the largest file.
const APPLY_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    server: Server,
    /// TOML file with tables such as `[job.NAME]`; - for standard input
    file: PathBuf,
    /// Name under which the file is stored. The file replaces any file that was applied under this name before [default: the key
    /// `name`, or else the file's name without its extension]
    #[arg(long)]
    name: Option<String>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(crate) struct Definitions {
    #[command(flatten)]
    server: Server,
    /// Action to perform
    #[arg(default_value = "list")]
    action: Action,
    /// Name of an applied file
    name: Option<String>,
    /// With delete: show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// List the applied files
    List,
    /// Print the stored jobs and schedules of a file
    Show,
    /// Delete the jobs and schedules of a file. Runs that have started continue
    #[value(alias = "remove")]
    Delete,
}

pub(crate) fn apply(args: &Apply) -> Result<(), ExitError> {
    print_reply(&store(args)?, args.json, changes);
    Ok(())
}

/// Applies a file without printing the changes, and returns the names of the jobs that it removes.
pub(crate) fn apply_file(server: &Server, file: &Path, dry_run: bool) -> Result<Vec<String>, ExitError> {
    let reply =
        store(&Apply { server: server.clone(), file: file.into(), name: None, dry_run, json: false })?;
    let removed = items(&reply["changes"])
        .iter()
        .filter(|change| change["action"] == "remove" && change["kind"] == "job");
    Ok(removed.map(|change| text(&change["name"])).collect())
}

fn store(args: &Apply) -> Result<Value, ExitError> {
    let file = args.file.display();
    let source = read_toml(&args.file)?;
    let invalid = |error: FileError| ExitError::misuse(error.describe(&file, &source));
    let document = Document::parse(&source).map_err(invalid)?;
    if let Some(name) = document.top.get("name") {
        check_name(name.text()).map_err(|why| invalid(name.origin.error(why)))?;
    }
    // Refuse an empty file, because applying it would delete all schedules that are stored under its name. A file easily ends up empty
    // if the output of a failed command is redirected into it.
    if document.jobs.is_empty() && document.top.settings.is_empty() {
        let advice = "to delete an applied file, use `scheduler definitions delete NAME`";
        return Err(ExitError::misuse(format!("{file} has no table [job.NAME]; {advice}")));
    }
    let name = stored_name(args, &document)
        .map_err(|why| ExitError::misuse(format!("{file}: {why}; set the key \"name\", or pass --name")))?;
    let base = args.file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let mut body = document.expand(&name, base).map_err(invalid)?;
    let origin = base.canonicalize().ok().filter(|_| args.file.is_file());
    let origin = origin.as_deref().map(Path::to_string_lossy);
    let is_named = args.name.is_some() || document.top.get("name").is_some();
    conflicts::check(&args.server, &name, origin.as_deref().filter(|_| !is_named), &body)?;
    zones::add(&args.server, &name, &mut body)?;
    add_inputs(args, &document, base, &mut body)
        .map_err(|(status, error)| ExitError { status, ..invalid(error) })?;
    let mut request =
        ClientRequest::put(target(Some(&name), args.dry_run)?).json(&body).timeout(APPLY_TIMEOUT);
    if let Some(origin) = origin {
        request = request.query("origin", origin);
    }
    args.server.json(request).map_err(|error| match (error.http_status, error.body["error"].as_str()) {
        (Some(400), Some(why)) => locate(&document, &error.body["cause"])
            .map_or_else(|| ExitError::misuse(format!("{file}: {why}")), invalid),
        (Some(503), _) => {
            error.with_advice("\nThe file may have been stored, and it is safe to apply it again.").into()
        }
        _ => error.into(),
    })
}

fn stored_name(args: &Apply, document: &Document) -> Result<String, String> {
    let given = args.name.as_deref().or_else(|| Some(document.top.get("name")?.text()));
    // Only a regular file provides a default name. The name of a pipe, such as /dev/fd/63, would be the same for
    // unrelated inputs.
    let stem = args.file.file_stem().filter(|_| args.file.is_file()).map(|stem| stem.to_string_lossy());
    let name = given.or(stem.as_deref()).ok_or("the input has no name")?;
    check_name(name).map(|()| name.to_owned())
}

/// Uploads the input files of the jobs, and writes the ID of each job's set of files into `body`. If several jobs list the same inputs,
/// those are uploaded once. A dry run only computes the IDs. On failure, returns the exit status and the error.
fn add_inputs(
    args: &Apply,
    document: &Document,
    base: &Path,
    body: &mut Value,
) -> Result<(), (u8, FileError)> {
    let mut ids = BTreeMap::new();
    for (name, job) in &document.jobs {
        let Some(inputs) = document.setting(job, "inputs") else { continue };
        let paths: Vec<PathBuf> = inputs.texts().map(PathBuf::from).collect();
        if paths.is_empty() {
            continue;
        }
        let id = ids.entry(paths).or_insert_with_key(|paths| match args.dry_run {
            true => files::set_id(base, paths),
            false => files::upload(&args.server, base, paths),
        });
        let id = id.as_deref().map_err(|why| (why.status, inputs.origin.error(&why.sentence)))?;
        body["jobs"][name]["inputs"] = id.into();
    }
    Ok(())
}

/// Returns an error at the table or key to which the `cause` of the cluster's refusal refers.
fn locate(document: &Document, cause: &Value) -> Option<FileError> {
    let name = cause["name"].as_str()?;
    let job = document.jobs.get(name);
    let origin = match cause["kind"].as_str()? {
        "dependencies" => &job?.get("after").or(job?.get("after-any"))?.origin,
        // A job's key `schedule` defines a schedule with the name of the job.
        "schedule" => &document.schedules.get(name).or(job)?.origin,
        _ => &job?.origin,
    };
    Some(origin.error(cause["reason"].as_str()?))
}

fn target(name: Option<&str>, is_dry_run: bool) -> Result<String, ExitError> {
    Ok(item_path("definitions", name)? + if is_dry_run { "?dry_run=1" } else { "" })
}

/// Formats one line for each change, and a summary.
fn changes(reply: &Value) -> String {
    let all = items(&reply["changes"]);
    let line = |change: &Value| {
        let [action, kind, name] = ["action", "kind", "name"].map(|field| text(&change[field]));
        let fields = &change["fields"];
        let fields = if items(fields).is_empty() { String::new() } else { format!(" ({})", text(fields)) };
        format!("{action} {kind} {name}{fields}\n")
    };
    let [added, changed, removed] = ["add", "change", "remove"]
        .map(|action| all.iter().filter(|change| change["action"] == action).count());
    let unchanged = &reply["unchanged"];
    let summary = if all.is_empty() {
        "no changes".to_owned()
    } else if reply["dry_run"] == true {
        format!("{added} to add, {changed} to change, {removed} to remove, {unchanged} unchanged (dry run)")
    } else {
        format!("{added} added, {changed} changed, {removed} removed, {unchanged} unchanged")
    };
    format!("{}{}: {summary}\n", all.iter().map(line).collect::<String>(), text(&reply["name"]))
}

pub(crate) fn definitions(args: &Definitions) -> Result<(), ExitError> {
    let Definitions { server, json, .. } = args;
    let name = args.name.as_deref();
    match args.action {
        Action::List => print_reply(&server.get("/api/v1/definitions")?, *json, |reply| {
            table(["NAME", "JOBS", "SCHEDULES", "APPLIED UTC"], &reply["definitions"], |file| {
                [text(&file["name"]), text(&file["jobs"]), text(&file["schedules"]), utc(&file["applied_ms"])]
            })
        }),
        Action::Show => logs::print(&format!("{:#}\n", server.get(&target(name, false)?)?)),
        Action::Delete => {
            print_reply(&server.json(ClientRequest::delete(target(name, args.dry_run)?))?, *json, changes);
        }
    }
    Ok(())
}
