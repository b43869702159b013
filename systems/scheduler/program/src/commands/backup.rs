//! `scheduler backup` saves the definitions, secrets and history of a running cluster in a directory. `scheduler restore` loads them into any
//! cluster.
//!
//! The directory has the response of `GET /api/v1/backup` in `backup.json`, its hash in `checksum`, and each set of input files in a numbered directory under `inputs`.

use super::report::{entries, items, note, text};
use super::{Server, files, item_path};
use clap::Args;
use cli::process::logs::print;
use reactor::ExitError;
use scheduler::JobId;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use web::client::ClientRequest;

const FILE: &str = "backup.json";
const CHECKSUM: &str = "checksum";
const PATH: &str = "/api/v1/backup";
const TIMEOUT: Duration = Duration::from_secs(180);

/// One request restores this many secrets, or the history of this many jobs.
const BATCH: usize = 20;

#[derive(Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    server: Server,
    /// Directory of the backup
    directory: PathBuf,
}

#[derive(Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    from: Backup,
    /// Replace job files and secrets that the cluster already has
    #[arg(long)]
    yes: bool,
}

fn at(path: &Path) -> impl Fn(io::Error) -> ExitError {
    move |why| ExitError::misuse(format!("{}: {why}", path.display()))
}

fn job_count(backup: &Value) -> usize {
    entries(&backup["definitions"]).map(|(_, file)| entries(&file["jobs"]).count()).sum()
}

fn checksum(text: &str) -> String {
    format!("{}\n", JobId::from_key(text))
}

fn read(directory: &Path) -> Result<Value, ExitError> {
    let path = directory.join(FILE);
    let refusal = |why: &str| ExitError::misuse(format!("{} {why}", path.display()));
    let text = fs::read_to_string(&path)
        .map_err(|why| refusal(&format!("cannot be read: {why}; name the backup's directory")))?;
    if fs::read_to_string(directory.join(CHECKSUM)).is_ok_and(|stored| stored != checksum(&text)) {
        return Err(refusal(
            "is damaged; if you have edited it on purpose, delete the file `checksum` beside it",
        ));
    }
    let mut backup: Value =
        serde_json::from_str(&text).map_err(|why| refusal(&format!("is damaged: {why}")))?;
    if backup["format"] == 1 {
        let files = backup["definitions"].as_object_mut().into_iter().flat_map(|files| files.values_mut());
        let jobs = files.filter_map(|file| file.get_mut("jobs")?.as_object_mut());
        jobs.flat_map(|jobs| jobs.values_mut()).for_each(scheduler::add_earlier_defaults);
    } else if backup["format"] != 2 {
        return Err(refusal("is not a backup that this release can read"));
    }
    Ok(backup)
}

pub(crate) fn backup(Backup { server, directory }: &Backup) -> Result<(), ExitError> {
    let backup = server.json(ClientRequest::get(PATH).timeout(TIMEOUT))?;
    DirBuilder::new().mode(0o700).create(directory).map_err(|why| {
        ExitError::misuse(format!("{}: {why}; a backup needs a new directory", directory.display()))
    })?;
    for (number, (_, manifest)) in entries(&backup["inputs"]).enumerate() {
        files::download_all(server, manifest.clone(), &inputs(directory, number))?;
    }
    // This file is written last, so that an interrupted backup cannot be restored.
    let path = directory.join(FILE);
    let write = |mut file: File| {
        let text = backup.to_string();
        fs::write(directory.join(CHECKSUM), checksum(&text))?;
        rustix::fs::syncfs(&file)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    File::create(&path).and_then(write).map_err(at(&path))?;
    print(&format!(
        "Jobs saved: {}. Secrets and webhook URLs can be restored only with the cluster's key file.\n",
        job_count(&backup)
    ));
    Ok(())
}

/// Returns the directory for the set of input files that has this position in the backup.
fn inputs(directory: &Path, number: usize) -> PathBuf {
    directory.join(format!("inputs/{number}"))
}

pub(crate) fn restore(
    Restore { from: Backup { server, directory }, yes }: &Restore,
) -> Result<(), ExitError> {
    let backup = read(directory)?;
    let (files, secrets) = (server.get("/api/v1/definitions")?, server.get("/api/v1/secrets")?);
    let files = items(&files["definitions"])
        .iter()
        .filter(|file| !backup["definitions"][text(&file["name"])].is_null());
    let is_saved =
        |secret: &&Value| items(&backup["secrets"]).iter().any(|saved| saved["name"] == secret["name"]);
    let clashes =
        files.chain(items(&secrets["secrets"]).iter().filter(is_saved)).map(|each| text(&each["name"]));
    if let clashes @ [_, ..] = &clashes.collect::<Vec<_>>()[..]
        && !yes
    {
        let clashes = clashes.join(", ");
        return Err(ExitError::misuse(format!(
            "the cluster already has {clashes}; to replace them and lose later changes, pass --yes"
        )));
    }
    let send = |field: &str| {
        items(&backup[field]).chunks(BATCH).try_for_each(|batch| {
            let reply = server.json(ClientRequest::put(PATH).json(&json!({field: batch})))?;
            for name in items(&reply["skipped"]) {
                note(&format!(
                    "{} was not restored, because it needs another key file; use that file, or set the value yourself",
                    text(name)
                ));
            }
            Ok::<_, ExitError>(())
        })
    };
    send("secrets")?;
    let mut sets = BTreeMap::new();
    for (number, (id, _)) in entries(&backup["inputs"]).enumerate() {
        let base = inputs(directory, number);
        let names =
            fs::read_dir(&base).and_then(|all| all.map(|entry| Ok(entry?.file_name().into())).collect());
        let names: Vec<PathBuf> = names.map_err(at(&base))?;
        sets.insert(id.as_str(), files::upload(server, &base, &names)?);
    }
    for (name, file) in entries(&backup["definitions"]) {
        let mut file = file.clone();
        for job in file["jobs"].as_object_mut().into_iter().flat_map(|jobs| jobs.values_mut()) {
            if let Some(set) = job["inputs"].as_str().and_then(|id| sets.get(id)) {
                job["inputs"] = set.as_str().into();
            }
        }
        let request = ClientRequest::put(item_path("definitions", Some(name))?).json(&file).timeout(TIMEOUT);
        server
            .json(request)
            .map_err(|error| ExitError { sentence: format!("{name}: {}", error.exit), ..error.exit })?;
        for id in items(&backup["paused"])
            .iter()
            .filter_map(Value::as_str)
            .filter(|id| id.split(':').next() == Some(name))
        {
            server.json(ClientRequest::post(item_path("schedules", Some(id))? + "/pause"))?;
        }
    }
    send("history")?;
    print(&format!("Jobs restored: {}.\n", job_count(&backup)));
    items(&server.get("/api/v1/status?limit=0")?["problems"]).iter().for_each(|problem| note(&text(problem)));
    Ok(())
}
