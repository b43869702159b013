//! `faas schedules`: a client of the routes under `/app/schedules`.

use clap::{Args, Subcommand};
use cli::network::connect::{self, Stream};
use cli::process::logs;
use cli::security::auth;
use cli::security::tls_options::DialOptions;
use jiff::Timestamp;
use reactor::ExitError;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read as _};
use std::net::ToSocketAddrs as _;
use std::path::PathBuf;
use std::time::Duration;
use web::Method;
use web::client::{BlockingResponse, ClientRequest, percent_encode};

/// The timeout for connecting, and for each read.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a response in bytes.
const RESPONSE_MAX: u64 = 64 << 20;

#[derive(Subcommand)]
pub(super) enum Action {
    /// List the schedules, with their next and their last run
    List {
        #[command(flatten)]
        app: App,
        /// Print all fields as JSON
        #[arg(long)]
        json: bool,
    },
    /// Create a schedule, or change the given fields of one
    Set {
        #[command(flatten)]
        schedule: Schedule,
        #[command(flatten)]
        fields: Box<Fields>,
    },
    /// Stop running a schedule
    Pause(Schedule),
    /// Run a paused schedule again, from its next occurrence on
    Resume(Schedule),
    /// Undo all edits of a schedule that is in the application's code
    Reset(Schedule),
    /// Delete a schedule that is not in the application's code
    Delete(Schedule),
}

#[derive(Args)]
pub(super) struct App {
    /// Name of the application
    app: String,
    /// Address of the service. Of a comma-separated list, the first is used
    #[arg(long, env = "RINGWISE_URL", default_value = "http://127.0.0.1:8000")]
    url: String,
    /// File whose first line is the token [default: the token in `RINGWISE_TOKEN`]
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    dial: DialOptions,
}

#[derive(Args)]
pub(super) struct Schedule {
    #[command(flatten)]
    app: App,
    /// Name of the schedule
    name: String,
}

#[derive(Args)]
pub(super) struct Fields {
    /// Name of the task to run
    #[arg(long, value_name = "NAME")]
    task: Option<String>,
    /// Run at the times of this cron expression
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Run at this interval, such as 90s or 2h
    #[arg(long, value_name = "DURATION", conflicts_with = "cron", value_parser = cli::options::values::span)]
    every: Option<Duration>,
    /// Time zone of the cron expression, such as Europe/Berlin. --cron needs it unless the schedule already has one
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Arguments of the task, as a JSON list
    #[arg(long, value_name = "JSON", value_parser = parse_json)]
    args: Option<Value>,
    /// Keyword arguments of the task, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = parse_json)]
    kwargs: Option<Value>,
    /// Queue of the occurrences [default: that of the task]
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// Priority of the occurrences, from -10 to 10 [default: that of the task]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    priority: Option<i8>,
    /// Run nothing before this time, such as 2030-01-31T09:00Z
    #[arg(long, value_name = "TIME")]
    starts_at: Option<Timestamp>,
    /// Run nothing from this time on
    #[arg(long, value_name = "TIME")]
    expires_at: Option<Timestamp>,
    /// Run only once: at --starts-at, or at the first match of the cron expression from then on
    #[arg(long)]
    one_off: bool,
}

fn parse_json(text: &str) -> Result<Value, serde_json::Error> {
    text.parse()
}

pub(super) fn run(action: Action) -> Result<(), ExitError> {
    let (schedule, method, body) = match action {
        Action::List { app, json } => return list(&app, json),
        Action::Set { schedule, fields } => {
            let exists = schedule.app.exchange(Method::Get, &schedule.path(), None)?.0 != 404;
            (schedule, if exists { Method::Patch } else { Method::Put }, Some(fields.into_json()))
        }
        Action::Pause(schedule) => (schedule, Method::Patch, Some(json!({ "enabled": false }))),
        Action::Resume(schedule) => (schedule, Method::Patch, Some(json!({ "enabled": true }))),
        Action::Reset(schedule) => {
            if schedule.app.ask(Method::Get, &schedule.path(), None)?["in_code"] != true {
                return Err(ExitError::misuse(
                    "the schedule is not in the application's code: use `set` or `delete`",
                ));
            }
            (schedule, Method::Put, Some(json!({})))
        }
        Action::Delete(schedule) => (schedule, Method::Delete, None),
    };
    let changed = schedule.app.ask(method, &schedule.path(), body.as_ref())?;
    if method != Method::Delete {
        logs::print(&table(&[changed]));
    }
    Ok(())
}

fn list(app: &App, as_json: bool) -> Result<(), ExitError> {
    // A schedule that changes during the listing appears again on a later page.
    let mut schedules = BTreeMap::new();
    let mut page = json!({ "next": 0, "has_more": true });
    while page["has_more"] == true {
        page = app.ask(Method::Get, &format!("?after={}", page["next"]), None)?;
        let found = page["schedules"].as_array().into_iter().flatten();
        schedules.extend(found.map(|schedule| (schedule["name"].to_string(), schedule.clone())));
    }
    let schedules: Vec<Value> = schedules.into_values().collect();
    logs::print(&if as_json { format!("{:#}\n", Value::from(schedules)) } else { table(&schedules) });
    Ok(())
}

fn table(schedules: &[Value]) -> String {
    let head = ["NAME", "TASK", "SCHEDULE", "NEXT RUN", "LAST RUN", "FROM"].map(String::from);
    let rows: Vec<_> = core::iter::once(head).chain(schedules.iter().map(row)).collect();
    let widths: [usize; 6] =
        core::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; 6]| {
        let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        format!("{}\n", cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

fn row(schedule: &Value) -> [String; 6] {
    let text =
        |field: &str| schedule[field].as_str().unwrap_or_default().replace(char::is_control, "\u{fffd}");
    let time = |field: &str| {
        let at = schedule[field].as_f64().and_then(|seconds| Timestamp::from_second(seconds as i64).ok());
        at.map_or_else(|| "-".to_owned(), |at| at.to_string())
    };
    let times = match &schedule["schedule"] {
        Value::String(_) => format!("{} ({})", text("schedule"), text("timezone")),
        Value::Number(seconds) => format!("every {} s", seconds.as_f64().unwrap_or_default()),
        _ => "once".to_owned(),
    };
    let origin = match (schedule["in_code"] == true, schedule["edited"] == json!([])) {
        (true, true) => "code".to_owned(),
        (true, false) => "code, edited".to_owned(),
        (false, _) => "client".to_owned(),
    };
    let next = if schedule["enabled"] == false { "paused".to_owned() } else { time("next_run_at") };
    [text("name"), text("task"), times, next, time("last_run_at"), origin]
}

impl Fields {
    fn into_json(self) -> Value {
        let seconds = |at: Option<Timestamp>| json!(at.map(|at| at.as_millisecond() as f64 / 1000.0));
        let fields = [
            ("task", json!(self.task)),
            ("schedule", self.every.map_or_else(|| json!(self.cron), |every| json!(every.as_secs_f64()))),
            ("timezone", json!(self.timezone)),
            ("args", json!(self.args)),
            ("kwargs", json!(self.kwargs)),
            ("queue", json!(self.queue)),
            ("priority", json!(self.priority)),
            ("starts_at", seconds(self.starts_at)),
            ("expires_at", seconds(self.expires_at)),
            ("one_off", json!(self.one_off.then_some(true))),
        ];
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        given.map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>().into()
    }
}

impl Schedule {
    fn path(&self) -> String {
        format!("/{}", percent_encode(&self.name))
    }
}

impl App {
    /// Returns the body of a successful response.
    fn ask(&self, method: Method<'_>, path: &str, body: Option<&Value>) -> Result<Value, ExitError> {
        let (status, body) = self.exchange(method, path, body)?;
        let detail =
            body["detail"].as_str().or_else(|| body["detail"][0]["msg"].as_str()).unwrap_or_default();
        match status {
            200 => Ok(body),
            401 => Err(ExitError::misuse(format!("{detail}: pass --auth-file, or set RINGWISE_TOKEN"))),
            404 if detail == "Not Found" => {
                Err(ExitError::machine("the service stores no schedules: upgrade it"))
            }
            400..500 => Err(ExitError::misuse(detail)),
            _ => Err(ExitError::machine(format!("the service responds with status {status}: {detail}"))),
        }
    }

    /// `path` continues the path of the application's schedules.
    fn exchange(
        &self,
        method: Method<'_>,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), ExitError> {
        let url = self.url.split(',').next().unwrap_or_default().trim().trim_end_matches('/');
        let scheme = if url.contains("://") { "" } else { "http://" };
        let mut request = ClientRequest::new(
            method,
            format!("{scheme}{url}/app/schedules/{}{path}", percent_encode(&self.app)),
        );
        let from_file = self.auth_file.as_deref().map(auth::first_credentials).transpose()?;
        if let Some(token) =
            from_file.map(|login| login.token.into()).or_else(|| std::env::var("RINGWISE_TOKEN").ok())
        {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let address = request
            .address()
            .ok_or_else(|| ExitError::misuse("--url must be like http://HOST:PORT"))?
            .to_string();
        let credentials = request.tls_name().map(|_| self.dial.credentials()).transpose()?;
        let exchange = || -> io::Result<(u16, Value)> {
            let socket = connect::to_any(address.to_socket_addrs()?, TIMEOUT)?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            let stream = Stream::new(socket, request.tls_name().unwrap_or_default(), credentials.as_deref())?;
            let response = BlockingResponse::fetch(stream, request)?;
            Ok((response.status(), serde_json::from_reader(BufReader::new(response.take(RESPONSE_MAX)))?))
        };
        exchange().map_err(|error| {
            ExitError::machine(format!(
                "no service answers at {address}: {error}; start it, or select it with --url"
            ))
        })
    }
}
