//! The client subcommands. Each sends one or more HTTP requests to a node or to the web front end, and prints
//! the response in a readable form.

mod apply;
mod backup;
mod crontab;
mod files;
mod follow;
mod job_options;
mod late_options;
mod lists;
mod logs;
mod lookup;
pub(super) mod nodes;
mod output;
mod pipelines;
mod reload;
mod report;
mod request_error;
mod runs;
mod schedules;
mod secrets;
mod status;
mod submit;
pub(super) mod text_file;

pub(super) use apply::{Apply, Definitions, apply, apply_file, definitions};
pub(super) use backup::{Backup, Restore, backup, restore};
pub(super) use crontab::{ImportCrontab, convert_crontab, import_crontab, is_crontab_entry, refusal_by_cron};
pub(super) use files::{Fetch, fetch};
pub(super) use late_options::protect_job_arguments;
pub(super) use lists::{List, list};
pub(super) use logs::{Logs, logs};
pub(super) use reload::FollowedCrontab;
pub(super) use request_error::RequestError;
pub(super) use runs::{Run, Runs, run, runs};
pub(super) use schedules::{Schedules, schedules, set_file_paused};
pub(super) use secrets::{Secrets, Webhook, secrets, webhook};
pub(super) use status::{Status, status};
pub(super) use submit::{Submit, submit};

use super::cluster::split_url;
use clap::Args;
use cli::network::connect::Stream;
use cli::process::logs::print;
use cli::security::tls_options::DialOptions;
use lookup::{Wanted, with_id};
use reactor::ExitError;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tls::Credentials;
use web::client::{BlockingResponse, ClientRequest, percent_encode};

/// The timeout for connecting and reading. It must be longer than the time that a node waits for a majority of the nodes to commit a
/// change.
const TIMEOUT: Duration = Duration::from_secs(15);

const SERVER: &str = "127.0.0.1:3001";

/// The interval at which a job is polled while waiting for it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Once this many consecutive polls have found a job waiting for a worker, the client prints why the job is waiting.
const SILENT_POLLS: u32 = 20;

/// Options for connecting to a cluster.
#[derive(Args, Clone)]
pub(super) struct Server {
    /// Address of any node, or of the web front end of `scheduler up` or `scheduler client`. For TLS, use https://HOST:PORT or any --tls
    /// option
    #[arg(long, env = "RINGWISE_SERVER", default_value = SERVER, value_name = "ADDR:PORT")]
    server: String,
    /// File of tokens; the client authenticates with the first token
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    dial: DialOptions,
    #[arg(skip)]
    credentials: OnceLock<Arc<Credentials>>,
}

#[derive(Args)]
pub(super) struct Job {
    #[command(flatten)]
    server: Server,
    /// Name or ID of a job or a run, the beginning of an ID, or ID.INDEX for one job of an array
    id: String,
    /// Wait until the job has ended
    #[arg(long)]
    wait: bool,
}

#[derive(Args)]
pub(super) struct Output {
    #[command(flatten)]
    job: Job,
    /// Stream the job's output until it ends
    #[arg(long)]
    follow: bool,
}

impl Server {
    pub(super) fn new(server: String, auth_file: Option<PathBuf>, dial: DialOptions) -> Self {
        Self { server, auth_file, dial, credentials: OnceLock::new() }
    }

    pub(super) fn address(&self) -> &str {
        &self.server
    }

    /// Returns the options, each after a space, that a printed command needs to reach the same cluster.
    pub(super) fn options(&self) -> String {
        let usual = std::env::var("RINGWISE_SERVER").unwrap_or_else(|_| SERVER.into());
        let server = (self.server != usual).then(|| format!(" --server {}", shell_word(&self.server)));
        server.unwrap_or_default() + &self.access_options()
    }

    /// Like [`options`](Self::options), but without `--server`.
    fn access_options(&self) -> String {
        let DialOptions { tls_ca, tls_client_cert, tls_client_key, .. } = &self.dial;
        let files = [
            ("auth-file", &self.auth_file),
            ("tls-ca", tls_ca),
            ("tls-client-cert", tls_client_cert),
            ("tls-client-key", tls_client_key),
        ];
        let given =
            files.into_iter().filter_map(|(name, file)| Some((name, file.as_ref()?.to_string_lossy())));
        let name = self.dial.tls_server_name.iter().map(|name| ("tls-server-name", name.to_string().into()));
        given.chain(name).map(|(name, value)| [" --", name, " ", &shell_word(&value)].concat()).collect()
    }

    /// Returns a copy of these options that connects to another node. `announced` is that node's address, as the cluster has reported
    /// it.
    fn of_node(&self, announced: &str) -> Self {
        Self { server: self.node_address(announced), ..self.clone() }
    }

    /// If connections use TLS, returns the certificates. The first call loads them.
    fn credentials(&self) -> Result<Option<&Credentials>, ExitError> {
        if self.credentials.get().is_none() && (self.dial.is_given() || split_url(&self.server).1) {
            let _ = self.credentials.set(self.dial.credentials()?);
        }
        Ok(self.credentials.get().map(Arc::as_ref))
    }

    /// Returns the address to dial for a node whose address the cluster has reported as `announced`. If TLS is used and the node is on
    /// the same host as `--server`, the node's IP address is replaced by the host name from `--server`, because the certificate may not
    /// list the IP address.
    fn node_address(&self, announced: &str) -> String {
        let (server, _) = split_url(&self.server);
        let is_same_host = |at: &SocketAddr| {
            at.ip().is_unspecified()
                || server.to_socket_addrs().is_ok_and(|mut all| all.any(|own| own.ip() == at.ip()))
        };
        let local = announced.parse().ok().filter(|at| self.credentials.get().is_some() && is_same_host(at));
        local.map_or_else(|| announced.to_owned(), |at| format!("{}:{}", host_of(&server), at.port()))
    }

    /// Sends a request to `at`, and reads the head of the response.
    fn ask(&self, at: &str, mut request: ClientRequest) -> Result<BlockingResponse<Stream>, ExitError> {
        let credentials = self.credentials()?;
        let wrong = |error: std::io::Error| {
            if credentials.is_some() && error.kind() == ErrorKind::InvalidData {
                return ExitError::misuse(format!(
                    "{at}: {error}; check --server, --tls-ca and --tls-client-cert"
                ));
            }
            if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
                return ExitError::machine(format!("{at} did not answer in time"));
            }
            ExitError::machine(format!(
                "{at}: {error}; is a scheduler running at that address? Try: scheduler install, scheduler serve, or --server ADDR:PORT"
            ))
        };
        let stream = at
            .to_socket_addrs()
            .and_then(|all| cli::network::connect::to_any(all, TIMEOUT))
            .map_err(wrong)?;
        let mut defaults = web::client::ClientConfig::default();
        defaults.timeout = TIMEOUT;
        stream.set_read_timeout(Some(request.effective_timeout(&defaults))).map_err(wrong)?;
        let stream = Stream::new(stream, host_of(at), credentials).map_err(wrong)?;
        if let Some(path) = &self.auth_file {
            let token = cli::security::auth::first_credentials(path)?.token;
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        BlockingResponse::fetch(stream, request.header("Host", at)).map_err(|error| match error.kind() {
            ErrorKind::InvalidInput => ExitError::misuse(error.to_string()),
            _ => wrong(error),
        })
    }

    /// Sends a request, follows one redirect, and parses the response as JSON. An error status becomes an error with the
    /// server's message.
    pub(super) fn json(&self, request: ClientRequest) -> Result<Value, RequestError> {
        let (mut at, _) = split_url(&self.server);
        let mut answer = self.ask(&at, request.clone())?;
        if answer.status() == 307 {
            let named = read_json(&at, 200, answer)?;
            at = self.node_address(named["address"].as_str().unwrap_or_default());
            answer = self.ask(&at, request)?;
        }
        read_json(&at, answer.status(), answer)
    }

    fn get(&self, target: &str) -> Result<Value, RequestError> {
        self.json(ClientRequest::get(target))
    }
}

/// Quotes a word for a shell, if necessary.
fn shell_word(text: &str) -> Cow<'_, str> {
    shlex::Quoter::new().allow_nul(true).quote(text).expect("only a NUL cannot be quoted")
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn read_json(at: &str, status: u16, mut answer: BlockingResponse<Stream>) -> Result<Value, RequestError> {
    let mut text = Vec::new();
    answer.read_to_end(&mut text).map_err(|error| ExitError::machine(format!("{at}: {error}")))?;
    // A body that is not JSON is a plain-text error message.
    let value = serde_json::from_slice(&text)
        .unwrap_or_else(|_| json!({ "error": String::from_utf8_lossy(&text).trim() }));
    if matches!(status, 200..=299) {
        return Ok(value);
    }
    Err(RequestError::refused(status, value))
}

/// Returns a job's API path. An empty ID is refused, because its path would address all jobs.
fn job_path(id: &str) -> Result<String, ExitError> {
    if id.is_empty() {
        return Err(ExitError::misuse("a job ID is required; `scheduler list` shows the IDs"));
    }
    Ok(format!("/api/v1/jobs/{}", percent_encode(id)))
}

/// Returns the API path of the item `name` in `collection`, which is `definitions`, `runs` or `schedules`.
fn item_path(collection: &str, name: Option<&str>) -> Result<String, ExitError> {
    let missing =
        || ExitError::misuse(format!("name one of the {collection} that `scheduler {collection}` lists"));
    let name = name.filter(|name| !name.is_empty()).ok_or_else(missing)?;
    Ok(format!("/api/v1/{collection}/{}", percent_encode(name)))
}

/// Returns a request that lists up to `limit` items of a collection. Each filter that has a value becomes a query parameter.
fn list_request(collection: &str, limit: u32, filters: &[(&str, &Option<String>)]) -> ClientRequest {
    let request = ClientRequest::get(format!("/api/v1/{collection}")).query("limit", limit);
    let given = filters.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    given.fold(request, |request, (name, value)| request.query(name, value))
}

/// Polls a job until it has ended, and returns it. Failed requests are retried, because the leader may be changing.
fn wait(server: &Server, id: &str) -> Result<Value, RequestError> {
    let job_path = job_path(id)?;
    let (mut failures, mut polls_waiting) = (0, 0);
    loop {
        match server.get(&job_path) {
            Ok(job) if !matches!(job["state"].as_str(), Some("accepted" | "assigned" | "running")) => {
                return Ok(job);
            }
            Ok(job) => {
                failures = 0;
                reason_to_report(&job, &mut polls_waiting).into_iter().for_each(report::note);
            }
            Err(why) if why.http_status == Some(404) => return Err(why),
            Err(why) if failures > 100 || why.is_misuse() => return Err(unreachable_error(server, id, why)),
            Err(_) => failures += 1,
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Counts in `polls_waiting` how many consecutive polls have found the job waiting. Returns the reason for the wait only when
/// the count reaches [`SILENT_POLLS`], so that the reason is reported once per wait.
fn reason_to_report<'a>(job: &'a Value, polls_waiting: &mut u32) -> Option<&'a str> {
    let why = job["waits"].as_str();
    *polls_waiting = if why.is_some() { *polls_waiting + 1 } else { 0 };
    why.filter(|_| *polls_waiting == SILENT_POLLS)
}

/// Extends a connection error with a hint: the job still exists, and `scheduler result --wait` resumes waiting for it.
fn unreachable_error(server: &Server, id: &str, why: RequestError) -> RequestError {
    let options = server.options();
    why.with_advice(&format!(
        "\nThe job is kept. When a node answers again: scheduler result --wait {id}{options}"
    ))
}

/// Prints the output of a job that has ended, and returns its exit status.
fn print_result(server: &Server, job: &Value) -> Result<(), ExitError> {
    if job["array"].is_object() {
        return pipelines::print_array_result(server, job);
    }
    let mut printer = output::Printer::default();
    printer.print_job(server, job);
    exit_status(job).and(printer.finish())
}

/// Converts the outcome of a job that has ended into this program's exit status.
fn exit_status(job: &Value) -> Result<(), ExitError> {
    let result = &job["result"];
    if result.is_null() {
        return Err(unexpected_end(job));
    }
    if job["state"] == "finished" {
        return Ok(());
    }
    let exit = result["exit"].as_i64().unwrap_or(1);
    let why = result["why"].as_str().map_or_else(|| format!("exit status {exit}"), str::to_owned);
    Err(ExitError {
        status: u8::try_from(exit).unwrap_or(1).max(1),
        sentence: format!("the job failed: {why}"),
    })
}

/// Returns the error for a job that ended in an unexpected state, with the reason from its history.
fn unexpected_end(job: &Value) -> ExitError {
    let state = job["state"].as_str().unwrap_or_default();
    let last = job["history"].as_array().and_then(|all| all.last()).and_then(|event| event["why"].as_str());
    ExitError { status: 1, sentence: format!("the job is {state}: {}", last.unwrap_or_default()) }
}

pub(super) fn result(args: &Output) -> Result<(), ExitError> {
    let Output { job: Job { server, id, wait: is_waiting }, follow: is_followed } = args;
    with_id(server, id, Wanted::NewestJob, |found| match is_followed {
        true => follow::follow(server, &found.id),
        false => result_of(server, &found.id, *is_waiting),
    })
}

fn result_of(server: &Server, id: &str, is_waiting: bool) -> Result<(), RequestError> {
    let job_path = job_path(id)?;
    if is_waiting {
        return Ok(print_result(server, &wait(server, id)?)?);
    }
    let job = server.get(&job_path)?;
    match job["state"].as_str() {
        Some(state @ ("accepted" | "assigned" | "running")) => {
            let why = job["waits"].as_str().map(|why| format!(" ({why})")).unwrap_or_default();
            let sentence =
                format!("the job is {state}{why}: there is no result yet (add --wait to wait for it)");
            Err(ExitError { status: 1, sentence }.into())
        }
        _ => Ok(print_result(server, &job)?),
    }
}

pub(super) fn show(args: &Job) -> Result<(), ExitError> {
    with_id(&args.server, &args.id, Wanted::NewestJob, |found| {
        let job = if args.wait {
            wait(&args.server, &found.id)?
        } else {
            args.server.get(&job_path(&found.id)?)?
        };
        print(&format!("{job:#}\n"));
        output::report_truncation(&job["result"]);
        Ok(())
    })
}

/// Cancels or retries a job, or a whole run.
pub(super) fn change(args: &Job, action: &str) -> Result<(), ExitError> {
    let wanted = if action == "cancel" { Wanted::UnfinishedJob } else { Wanted::NewestJob };
    with_id(&args.server, &args.id, wanted, |found| {
        let result = match &found.run {
            Some(run) => {
                runs::change(&args.server, run, action, &runs::Outcome { wait: args.wait, json: false })
            }
            None => change_job(args, &found.id, action),
        };
        result.map_err(
            |error| if action == "cancel" { explain_lost(&args.server, &found.id, error) } else { error },
        )
    })
}

/// Adds to a refused cancellation how to stop a lost job, whose processes no node controls.
fn explain_lost(server: &Server, id: &str, error: RequestError) -> RequestError {
    let is_lost = || job_path(id).is_ok_and(|path| server.get(&path).is_ok_and(|job| job["state"] == "lost"));
    if error.http_status == Some(409) && is_lost() {
        return error.with_advice(&format!(
            ". An imported job can outlive its node. To stop it, run this on its machine, as its user or root: \
             kill $(grep -lsxz JOB_ID={id} /proc/[0-9]*/environ | cut -d/ -f3)"
        ));
    }
    error
}

fn change_job(args: &Job, id: &str, action: &str) -> Result<(), RequestError> {
    let mut job = args.server.json(ClientRequest::post(format!("{}/{action}", job_path(id)?)))?;
    if args.wait {
        job = wait(&args.server, id)?;
        if action != "cancel" {
            return Ok(print_result(&args.server, &job)?);
        }
        if job["state"].as_str() != Some("cancelled") {
            return Err(unexpected_end(&job).into());
        }
    }
    print(&format!(
        "{} {}\n",
        job["id"].as_str().unwrap_or_default(),
        job["state"].as_str().unwrap_or_default()
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_job_id_is_refused() {
        assert_eq!(job_path("0a").expect("the ID is valid"), "/api/v1/jobs/0a");
        assert_eq!(job_path("").expect_err("the ID is empty").status, 2);
    }

    #[test]
    fn the_reason_is_reported_once_each_time_a_job_waits() {
        let (running, waiting) =
            (json!({"state": "running"}), json!({"state": "accepted", "waits": "no room"}));
        let mut polls = 0;
        let mut reports = |job, times| (0..times).filter_map(|_| reason_to_report(job, &mut polls)).count();
        assert_eq!((reports(&waiting, SILENT_POLLS - 1), reports(&running, 7)), (0, 0));
        assert_eq!(
            (reports(&waiting, SILENT_POLLS - 1), reports(&waiting, 1), reports(&waiting, 99)),
            (0, 1, 0)
        );
    }
}
