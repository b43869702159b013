//! Serves the application on tokio.

use axum::serve::ListenerExt;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (address, router) = ecosystem::application().await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind(address).await?.tap_io(|stream| _ = stream.set_nodelay(true));
    // Without `into_make_service`, axum would copy the routes for each connection.
    let server = axum::serve(listener, router.into_make_service());
    server.with_graceful_shutdown(async move { _ = terminate.recv().await }).await?;
    Ok(())
}
