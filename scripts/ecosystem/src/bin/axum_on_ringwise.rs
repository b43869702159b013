//! Serves the application on Ringwise.

#[ringwise::main]
async fn main() -> anyhow::Result<()> {
    let (address, router) = ecosystem::application().await?;
    ringwise::axum::serve(address, router).await?;
    Ok(())
}
