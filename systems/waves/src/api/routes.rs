//! The routes of the HTTP interface.

use crate::config::Config;
use serde_json::json;
use web::{Asset, BodyRule, HttpConfig, HttpServer, Route};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// Starts a wave of the Echo algorithm and responds with its result.
    Echo,
    /// Starts an echo and broadcasts its result.
    BroadcastEcho,
    /// Starts a wave of Finn's algorithm, which gives every unit a task.
    Finn,
    /// The average number of tasks per CPU.
    Imbalance,
    /// A WebSocket. On the main port, it carries the results of waves. On a unit's port, it carries requests and wave messages.
    Socket,
    /// A unit's properties and load.
    Specs,
    /// Adds one task to a unit.
    AddTask,
    /// Moves one task to another unit.
    MoveTask,
    /// The state of the whole network, which the web page requests when it opens.
    State,
    /// A finished wave, with the data to replay it step by step.
    Wave,
    Events,
    /// Starts a wave with any algorithm and purpose.
    StartWave,
    /// Adds tasks to a given or random unit.
    AddTasks,
    Kill,
    Revive,
    Cut,
    Heal,
    AddUnit,
    /// Replaces the network with an uploaded topology file.
    Topology,
}

/// The maximum size of an uploaded topology, enough for a few hundred thousand links.
const TOPOLOGY_BYTES_MAX: usize = 4 << 20;

const ASSETS: &[Asset] = &[
    Asset::html("/", include_str!("../page/index.html")),
    Asset::css("/waves.css", include_str!("../page/waves.css")),
    Asset::js("/waves.js", include_str!("../page/waves.js")),
    Asset::js("/layout.js", include_str!("../page/layout.js")),
    Asset::js("/replay.js", include_str!("../page/replay.js")),
    Asset::js("/address.js", include_str!("../page/address.js")),
    Asset::js("/words.js", include_str!("../page/words.js")),
    Asset::js("/timeline.js", include_str!("../page/timeline.js")),
    Asset::js("/picture.js", include_str!("../page/picture.js")),
    Asset::js("/lecture.js", include_str!("../page/lecture.js")),
    Asset::js("/files.js", include_str!("../page/files.js")),
    Asset::new("/icon.svg", "image/svg+xml", include_bytes!("../page/icon.svg")),
];

pub(super) fn server(config: &Config) -> HttpServer<Endpoint> {
    let (origins, host_names) = (config.origins.clone(), config.host_names.clone());
    let http = HttpConfig { assets: ASSETS, refusal, origins, host_names, ..HttpConfig::default() };
    let routes = [
        Route::get("/echo", Endpoint::Echo),
        Route::get("/echo_ws", Endpoint::BroadcastEcho),
        Route::get("/finn_ws", Endpoint::Finn),
        Route::get("/imbalance", Endpoint::Imbalance).read_only(),
        // The path of the original protocol.
        Route::get("/avg-disbalance", Endpoint::Imbalance).read_only(),
        Route::socket("/ws", Endpoint::Socket),
        Route::get("/specs", Endpoint::Specs).read_only(),
        Route::get("/add_task", Endpoint::AddTask),
        Route::post("/rebalance", Endpoint::MoveTask),
        Route::get("/units/{port}/specs", Endpoint::Specs).read_only(),
        Route::get("/units/{port}/add_task", Endpoint::AddTask),
        Route::get("/units/{port}/echo", Endpoint::Echo),
        Route::post("/units/{port}/rebalance", Endpoint::MoveTask),
        Route::get("/state", Endpoint::State).read_only(),
        Route::get("/wave/{id}", Endpoint::Wave).read_only(),
        Route::get("/events", Endpoint::Events).read_only(),
        Route::post("/waves", Endpoint::StartWave),
        Route::post("/tasks", Endpoint::AddTasks),
        Route::post("/kill", Endpoint::Kill),
        Route::post("/revive", Endpoint::Revive),
        Route::post("/cut", Endpoint::Cut),
        Route::post("/heal", Endpoint::Heal),
        Route::post("/units", Endpoint::AddUnit),
        Route::post("/topology", Endpoint::Topology).body(BodyRule::Whole(TOPOLOGY_BYTES_MAX)),
    ];
    let mut server = HttpServer::new(http, routes);
    server.guard(config.tokens.clone(), |_| false);
    server
}

/// Formats every error response in the JSON form that external clients expect.
fn refusal(_: u16, message: &str, into: &mut Vec<u8>) -> &'static str {
    into.extend_from_slice(error(message).as_bytes());
    into.push(b'\n');
    web::JSON
}

/// Formats an error as JSON.
pub(super) fn error(message: &str) -> String {
    format!("{{\"status\":\"error\",\"message\":{}}}", json!(message))
}
