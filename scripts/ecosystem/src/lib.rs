//! An axum application that is written for tokio. The two programs in `src/bin` differ only in the runtime that serves it.
//!
//! ```sh
//! cargo run --bin axum_on_ringwise 127.0.0.1:8080 'host=localhost user=me password=secret'
//! ```

use anyhow::Context;
use axum::body::Body;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use deadpool_postgres::{Manager, Pool};
use futures_util::stream;
use serde::Serialize;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::NoTls;
use tower_http::services::ServeDir;
use tower_http::timeout::TimeoutLayer;

/// Compiles the examples of the guide's page, which need axum.
#[cfg(doctest)]
#[doc = include_str!("../../../runtime/ringwise/guide/axum.md")]
struct Guide;

const DATABASE_CONNECTIONS_MAX: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const SHORT_TIMEOUT: Duration = Duration::from_millis(50);
const EVENT_PERIOD: Duration = Duration::from_millis(5);

struct Shared {
    address: SocketAddr,
    database: Pool,
    client: reqwest::Client,
}

type App = State<Arc<Shared>>;

/// Returns the address from the command line, and the routes. `/files` serves the directory `public`.
pub async fn application() -> anyhow::Result<(SocketAddr, Router)> {
    let mut arguments = std::env::args().skip(1);
    let (address, database) =
        arguments.next().zip(arguments.next()).context("the arguments are ADDRESS DATABASE")?;
    let address = address.parse()?;
    let database =
        Pool::builder(Manager::new(database.parse()?, NoTls)).max_size(DATABASE_CONNECTIONS_MAX).build()?;
    let schema = "CREATE TABLE IF NOT EXISTS notes (name text PRIMARY KEY, body text NOT NULL)";
    database.get().await?.batch_execute(schema).await?;
    let client = reqwest::Client::builder().no_proxy().build()?;
    let timeout = |duration| TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, duration);
    let router = Router::new()
        .route("/items/{name}", get(item))
        .route("/notes/{name}", get(read_note).put(write_note))
        .route("/fetch/{number}", get(fetch_item))
        .route("/echo", post(async |body: Body| body))
        .route("/events/{count}", get(events))
        .route("/socket", any(async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(echo_messages)))
        .route("/stuck", get(std::future::pending::<()>).layer(timeout(SHORT_TIMEOUT)))
        .route("/panic", get(async || -> StatusCode { panic!("the client has asked for a panic") }))
        .nest_service("/files", ServeDir::new("public"))
        .layer(timeout(REQUEST_TIMEOUT))
        .with_state(Arc::new(Shared { address, database, client }));
    Ok((address, router))
}

#[derive(Serialize)]
struct Item {
    name: String,
    cents: u32,
    tags: [&'static str; 2],
}

async fn item(Path(name): Path<String>) -> Json<Item> {
    Json(Item { name, cents: 1250, tags: ["apples", "fresh"] })
}

async fn read_note(app: App, Path(name): Path<String>) -> Result<Response, Failure> {
    let client = app.database.get().await?;
    let select = client.prepare_cached("SELECT body FROM notes WHERE name = $1").await?;
    Ok(match client.query_opt(&select, &[&name]).await? {
        Some(row) => row.try_get::<_, String>(0)?.into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    })
}

async fn write_note(app: App, Path(name): Path<String>, body: String) -> Result<StatusCode, Failure> {
    let upsert = "INSERT INTO notes VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET body = $2";
    app.database.get().await?.execute(upsert, &[&name, &body]).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Requests an item from this same server.
async fn fetch_item(app: App, Path(number): Path<u32>) -> Result<String, Failure> {
    let response = app.client.get(format!("http://{}/items/{number}", app.address)).send().await?;
    Ok(response.error_for_status()?.text().await?)
}

async fn events(Path(count): Path<u64>) -> impl IntoResponse {
    let events = stream::unfold(0, move |number| async move {
        tokio::time::sleep(EVENT_PERIOD).await;
        (number < count).then(|| (Ok::<_, !>(Event::default().data(number.to_string())), number + 1))
    });
    Sse::new(events).keep_alive(KeepAlive::new())
}

async fn echo_messages(mut socket: WebSocket) {
    while let Some(Ok(message)) = socket.recv().await {
        if matches!(message, Message::Text(_) | Message::Binary(_)) && socket.send(message).await.is_err() {
            return;
        }
    }
}

struct Failure(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        eprintln!("a request has failed: {:#}", self.0);
        StatusCode::INTERNAL_SERVER_ERROR.into_response()
    }
}
