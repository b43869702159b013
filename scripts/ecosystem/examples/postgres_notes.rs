//! Handlers that use PostgreSQL through tokio-postgres on our streams, which needs only the feature `tokio`.
//!
//! ```sh
//! psql -c 'CREATE TABLE notes (name text PRIMARY KEY, body text NOT NULL)'
//! PGUSER=me PGPASSWORD=secret cargo run --example postgres_notes 127.0.0.1:8080 localhost:5432
//! ```

use ringwise::app::{App, Core, HttpError, Request, Response, Result};
use ringwise::net::{TcpStream, UnixStream};
use ringwise::{spawn, timeout};
use std::{env, sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio_postgres::{Client, Config, NoTls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Each core has one connection, on which tokio-postgres pipelines the queries of all its handlers.
struct Database {
    address: String,
    config: Config,
    client: Mutex<Option<Arc<Client>>>,
}

type State = Arc<Database>;

async fn log_in(config: &Config, stream: impl AsyncRead + AsyncWrite + Unpin + 'static) -> Result<Client> {
    let (client, connection) = config.connect_raw(stream, NoTls).await?;
    spawn(connection);
    Ok(client)
}

/// Returns the core's client. If it has no open connection, one handler connects while the others wait.
async fn client(core: &Core<State>) -> Result<Arc<Client>> {
    let database = core.state(|database| database.clone());
    let connected = async {
        let mut current = database.client.lock().await;
        if let Some(client) = current.as_ref().filter(|client| !client.is_closed()) {
            return Ok(client.clone());
        }
        let client = match database.address.strip_prefix("unix:") {
            Some(path) => log_in(&database.config, UnixStream::connect(path).await?).await?,
            None => log_in(&database.config, TcpStream::connect(&database.address).await?).await?,
        };
        Ok(current.insert(Arc::new(client)).clone())
    };
    timeout(CONNECT_TIMEOUT, connected).await?
}

async fn read(request: Request, core: Core<State>) -> Result {
    let name: String = request.parameter("name")?;
    let row = client(&core).await?.query_opt("SELECT body FROM notes WHERE name = $1", &[&name]).await?;
    let body: String = row.ok_or_else(|| HttpError::new(404, "there is no such note"))?.try_get(0)?;
    Ok(Response::text(body))
}

async fn write(request: Request, core: Core<State>) -> Result {
    const UPSERT: &str = "INSERT INTO notes VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET body = $2";
    let name: String = request.parameter("name")?;
    client(&core).await?.execute(UPSERT, &[&name, &request.text()?]).await?;
    Ok(Response::empty(204))
}

fn main() -> ringwise::Result {
    let mut arguments = env::args().skip(1);
    let (listen, address) =
        arguments.next().zip(arguments.next()).ok_or("usage: postgres_notes ADDRESS DATABASE_ADDRESS")?;
    let mut config = Config::new();
    config.user(env::var("PGUSER").map_err(|_| "set PGUSER to the user of the database")?);
    config.password(env::var("PGPASSWORD").unwrap_or_default());
    let new_state = move || {
        Arc::new(Database { address: address.clone(), config: config.clone(), client: Mutex::default() })
    };
    let app =
        App::with_state(new_state).listen(listen).get("/notes/{name}", read).put("/notes/{name}", write);
    ringwise::Runtime::new(app).serve()
}
