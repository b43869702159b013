//! The routes of the REST interface and of its pages.

use super::responses;
use crate::apps::FunctionKind;
use crate::config::Config;
use crate::message::Cancellation;
use crate::schedules;
use web::{Asset, BodyRule, HttpConfig, HttpServer, Method, Route, Slash};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Summary,
    Readiness,
    RegisterFunction(FunctionKind),
    Execute(FunctionKind),
    ExecuteBatch(FunctionKind),
    TaskStatus,
    TaskResult,
    TaskOutput,
    TaskArguments,
    TaskPayload,
    ManyResults,
    CancelTasks(Cancellation),
    PutData,
    GetData,
    CancelTask,
    RetryTask,
    Tasks,
    Workers,
    Functions,
    Names,
    Groups,
    Group,
    ForgetGroup,
    Schedules,
    Schedule,
}

impl Endpoint {
    /// Returns the kind of function that the route may register, call or read.
    pub(super) fn function_kind(self) -> FunctionKind {
        match self {
            Self::RegisterFunction(kind) | Self::Execute(kind) | Self::ExecuteBatch(kind) => kind,
            Self::TaskPayload => FunctionKind::App,
            _ => FunctionKind::Pickled,
        }
    }
}

/// The maximum size of a request body that contains only task IDs, in bytes.
const TASK_IDS_BODY: usize = 1024 * 1024;

const PAGES: &[Asset] = &[
    Asset::html("/ui", include_str!("ui/index.html")),
    Asset::html("/ui/", include_str!("ui/index.html")),
    Asset::css("/ui/faas.css", include_str!("ui/faas.css")),
    Asset::js("/ui/faas.js", include_str!("ui/faas.js")),
    Asset::js("/ui/details.js", include_str!("ui/details.js")),
    Asset::js("/ui/tables.js", include_str!("ui/tables.js")),
    Asset::js("/ui/terminal.js", include_str!("ui/terminal.js")),
    Asset::js("/ui/view.js", include_str!("ui/view.js")),
    Asset::new("/ui/icon.svg", "image/svg+xml", include_bytes!("ui/icon.svg")),
];

pub(super) fn http_server(config: &Config) -> HttpServer<Endpoint> {
    let body = BodyRule::Whole(config.limits.body_max);
    let schedule = |method| Route::new(method, "/app/schedules/{app}/{name}", Endpoint::Schedule);
    let fields = BodyRule::Whole(schedules::BODY_MAX);
    let routes = [
        Route::get("/", Endpoint::Summary).read_only(),
        Route::get("/readyz", Endpoint::Readiness).read_only(),
        Route::post("/register_function", Endpoint::RegisterFunction(FunctionKind::Pickled)).body(body),
        Route::post("/execute_function", Endpoint::Execute(FunctionKind::Pickled)).body(body),
        Route::post("/execute_functions", Endpoint::ExecuteBatch(FunctionKind::Pickled)).body(body),
        Route::post("/app/register_function", Endpoint::RegisterFunction(FunctionKind::App)).body(body),
        Route::post("/app/execute_function", Endpoint::Execute(FunctionKind::App)).body(body),
        Route::post("/app/execute_functions", Endpoint::ExecuteBatch(FunctionKind::App)).body(body),
        // Schedules contain arguments, so a read-only token cannot read them.
        Route::get("/app/schedules/{app}", Endpoint::Schedules).read_only().for_readers(false),
        schedule(Method::Get).read_only().for_readers(false),
        schedule(Method::Put).body(fields),
        schedule(Method::Patch).body(fields),
        schedule(Method::Delete),
        // Workers send a whole `schedules::Command`.
        Route::post("/app/schedules", Endpoint::Schedule).body(fields),
        Route::get("/status/{id}", Endpoint::TaskStatus).read_only(),
        // Fetching a result changes state: fetched results are evicted before the others. A read-only token is therefore
        // not allowed to fetch results.
        Route::get("/result/{id}", Endpoint::TaskResult).read_only().for_readers(false),
        Route::get("/output/{id}", Endpoint::TaskOutput).read_only().for_readers(false),
        Route::get("/arguments/{id}", Endpoint::TaskArguments).read_only().for_readers(false),
        Route::get("/app/payload/{id}", Endpoint::TaskPayload).read_only().for_readers(false),
        Route::post("/results", Endpoint::ManyResults).body(BodyRule::Whole(TASK_IDS_BODY)),
        Route::post("/cancel", Endpoint::CancelTasks(Cancellation::All)).body(BodyRule::Whole(TASK_IDS_BODY)),
        Route::post("/cancel/queued", Endpoint::CancelTasks(Cancellation::Queued))
            .body(BodyRule::Whole(TASK_IDS_BODY)),
        Route::post("/revoke", Endpoint::CancelTasks(Cancellation::Revoke))
            .body(BodyRule::Whole(TASK_IDS_BODY)),
        Route::new(Method::Put, "/data/{id}", Endpoint::PutData)
            .body(BodyRule::Parts(config.limits.data_length_max() as u64)),
        Route::get("/data/{id}", Endpoint::GetData).read_only().for_readers(false),
        Route::delete("/task/{id}", Endpoint::CancelTask),
        Route::new(Method::Post, "/task/{id}/retry", Endpoint::RetryTask),
        Route::get("/tasks", Endpoint::Tasks).read_only(),
        Route::get("/workers", Endpoint::Workers).read_only(),
        Route::get("/functions", Endpoint::Functions).read_only(),
        Route::get("/names", Endpoint::Names).read_only(),
        Route::get("/groups", Endpoint::Groups).read_only(),
        Route::get("/groups/{name}", Endpoint::Group).read_only(),
        Route::delete("/groups/{name}", Endpoint::ForgetGroup),
    ];
    let host_names = config.access.host_names.clone();
    let assets = if config.role.has_api() { PAGES } else { &[] };
    let http = HttpConfig { assets, slash: Slash::Ignored, refusal, host_names, ..HttpConfig::default() };
    let mut server = HttpServer::new(http, routes);
    let is_open = |to| to == Endpoint::Readiness;
    server.guard(config.access.tokens.clone(), is_open);
    if !config.access.allows_other_users {
        server.refuse_other_users(is_open);
    }
    server
}

/// Formats the HTTP server's own error responses in the same way as FastAPI.
fn refusal(status: u16, sentence: &str, into: &mut Vec<u8>) -> &'static str {
    let detail = match status {
        404 => "Not Found",
        405 => "Method Not Allowed",
        413 => &format!(
            "{sentence}; the limit is --data-max for PUT /data, and --body-max for functions and calls"
        ),
        _ => sentence,
    };
    into.extend_from_slice(&responses::refusal(status, detail).body);
    web::JSON
}
