//! An axum router on all cores, without a tokio runtime: `cargo run --example axum_router 127.0.0.1:8080`.

use axum::routing::{get, post};
use axum::{Router, body::Body, extract::Path};
use ringwise::app::App;

fn main() -> ringwise::Result {
    let address = std::env::args().nth(1).ok_or("usage: axum_router ADDRESS")?;
    let router = Router::new()
        .route("/hello/{name}", get(async |Path(name): Path<String>| format!("Hello, {name}!")))
        .route("/echo", post(async |body: Body| body));
    let app = App::new()
        .accept(address, async move |stream, core| ecosystem::serve(stream, core, router.clone()).await);
    ringwise::Runtime::new(app).serve()
}
