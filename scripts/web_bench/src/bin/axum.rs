//! The JSON service on axum.

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, http::StatusCode, routing::get};
use std::sync::{Arc, RwLock};
use web_bench::{Item, Items, address};

type Shared = State<Arc<RwLock<Items>>>;

async fn read(Path(id): Path<String>, items: Shared) -> Response {
    items.read().unwrap().get(&id).map(Json).ok_or(StatusCode::NOT_FOUND).into_response()
}

async fn write(Path(id): Path<String>, items: Shared, Json(item): Json<Item>) -> Response {
    let response = Json(&item).into_response();
    items.write().unwrap().insert(id, item);
    response
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::io::Result<()> {
    let app = Router::new().route("/items/{id}", get(read).put(write)).with_state(Arc::default());
    axum::serve(tokio::net::TcpListener::bind(address()).await?, app.into_make_service()).await
}
