//! Compares a file with the stored ones, to find two files that share a name, and one file or crontab that has two names.

use super::super::crontab::slug;
use super::super::report::{entries, items, text};
use super::super::{Server, item_path};
use crate::commands::RequestError;
use reactor::ExitError;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// A refusal names at most this many jobs.
const NAMES_MAX: usize = 10;

/// Checks a file before it is stored under `name`. `origin` is its directory, unless the user has chosen the name.
pub(super) fn check(server: &Server, name: &str, origin: Option<&str>, new: &Value) -> Result<(), ExitError> {
    if origin.is_none() && host(new).is_none() {
        return Ok(());
    }
    let files = stored_files(server)?;
    match (files.iter().find(|file| file["name"] == name), origin) {
        (None, _) => {
            refuse_second_copy(server, &files, name, new)?;
            origin.map_or(Ok(()), |origin| refuse_renamed(server, &files, origin, new))
        }
        (Some(stored), Some(origin)) if stored["origin"] != origin => {
            refuse_removals(server, name, stored["origin"].as_str(), new)
        }
        (Some(_), _) => Ok(()),
    }
}

pub(crate) fn stored_files(server: &Server) -> Result<Vec<Value>, RequestError> {
    Ok(items(&server.get("/api/v1/definitions")?["definitions"]).to_vec())
}

/// Two projects often have a file with the same name, and neither must delete the jobs of the other.
fn refuse_removals(
    server: &Server,
    name: &str,
    old_origin: Option<&str>,
    new: &Value,
) -> Result<(), ExitError> {
    let old = server.get(&item_path("definitions", Some(name))?)?;
    let names = entries(&old["jobs"]).map(|(job, _)| job.as_str());
    let (mut removed, kept): (Vec<_>, Vec<_>) = names.partition(|job| new["jobs"][job].is_null());
    let source = match old_origin {
        _ if removed.is_empty() => return Ok(()),
        Some(directory) => format!("was applied from another directory, {directory}"),
        None if kept.is_empty() => "may have been applied from another directory".into(),
        None => return Ok(()),
    };
    if removed.len() > NAMES_MAX {
        removed.truncate(NAMES_MAX);
        removed.push("and more");
    }
    Err(ExitError::misuse(format!(
        "the stored file {name:?} {source}, and this file would remove its jobs {}. To keep both files, give this one another name, as \
         in name = \"blog\". To replace the stored one, set name = {name:?}, or pass --name {name}",
        removed.join(", ")
    )))
}

/// A renamed file leaves its jobs stored under the former name, so they would run twice.
fn refuse_renamed(server: &Server, files: &[Value], origin: &str, new: &Value) -> Result<(), ExitError> {
    let neighbours = files.iter().filter(|file| file["origin"] == origin).map(|file| text(&file["name"]));
    for old_name in neighbours.filter(|name| !Path::new(origin).join(format!("{name}.toml")).exists()) {
        let old = server.get(&item_path("definitions", Some(&old_name))?)?;
        if entries(&old["jobs"]).any(|(name, job)| new["jobs"][name]["program"] == job["program"]) {
            return Err(ExitError::misuse(format!(
                "this file seems to be renamed from {old_name:?}, whose jobs would then run twice. To replace that file and keep its \
                 history, set name = {old_name:?}. To keep both files, set another name"
            )));
        }
    }
    Ok(())
}

/// A renamed machine still runs the jobs for its former name, so a second import of its crontab would run every line twice.
fn refuse_second_copy(server: &Server, files: &[Value], name: &str, new: &Value) -> Result<(), ExitError> {
    let Some(new_host) = host(new) else { return Ok(()) };
    let nodes = server.get("/api/v1/nodes")?;
    let is_alive = |host: &str| {
        items(&nodes["nodes"]).iter().any(|node| node["state"] == "alive" && node["labels"]["host"] == host)
    };
    for old_name in files.iter().map(|file| text(&file["name"])) {
        let old = server.get(&item_path("definitions", Some(&old_name))?)?;
        let Some(old_host) = host(&old).filter(|host| *host == new_host || !is_alive(host)) else { continue };
        let is_renamed = old_host != new_host;
        // The crontab may have been edited as well.
        let shares_job = !commands(&old).is_disjoint(&commands(new))
            || entries(&old["jobs"]).any(|(job, _)| !new["jobs"][job].is_null());
        if (is_renamed && commands(&old) == commands(new))
            || (shares_job && has_same_owner((&old_name, old_host), (name, new_host)))
        {
            let remark = if is_renamed { ", which no live node has" } else { "" };
            return Err(ExitError::misuse(format!(
                "this crontab is already stored as {old_name} for the host {old_host}{remark}, so its jobs could run twice. To replace it \
                 and keep its history, add --name {old_name}. In a container, use `scheduler cron FILE`"
            )));
        }
    }
    Ok(())
}

/// Compares the names of two imports, which have the form OWNER-HOST. After `--name`, the stored name ends with an earlier host than
/// that of its jobs.
fn has_same_owner((old_name, old_host): (&str, &str), (name, new_host): (&str, &str)) -> bool {
    let Some(owner) = name.strip_suffix(&slug(new_host)).filter(|owner| owner.ends_with('-')) else {
        return false;
    };
    old_name.strip_suffix(&slug(old_host)).map_or_else(|| old_name.starts_with(owner), |old| old == owner)
}

/// Returns the jobs that have the form of an import. The earliest imports lack `like_cron`.
fn imported(file: &Value) -> impl Iterator<Item = &Value> {
    entries(&file["jobs"])
        .map(|(_, job)| job)
        .filter(|job| job["like_cron"] == true || job["env"]["LOGNAME"].is_string())
}

fn host(file: &Value) -> Option<&str> {
    imported(file).find_map(|job| job["labels"]["host"].as_str())
}

/// Returns the command lines of a file's imported jobs.
pub(crate) fn commands(file: &Value) -> BTreeSet<&str> {
    imported(file).filter_map(|job| job["program"].as_str()).collect()
}
