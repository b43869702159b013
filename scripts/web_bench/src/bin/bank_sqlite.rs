//! The bank on axum and SQLite. SQLite allows one writer at a time, so the requests queue for one connection. With a pool, they would
//! instead sleep in SQLite's busy handler.

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router, http::StatusCode};
use rusqlite::{Connection, OptionalExtension as _, TransactionBehavior};
use std::error::Error;
use std::sync::Arc;
use tokio::sync::Mutex;
use web_bench::address;
use web_bench::bank::{ACCOUNTS, Audit, OPENING_BALANCE, Transfer};

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS history (id INTEGER PRIMARY KEY, payer INTEGER, payee INTEGER, amount INTEGER);";
const OPEN_ACCOUNTS: &str = "
    WITH RECURSIVE ids (id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM ids WHERE id + 1 < ?1)
    INSERT OR IGNORE INTO accounts SELECT id, ?2 FROM ids";
const ADD: &str = "UPDATE accounts SET balance = balance + ?2 WHERE id = ?1 RETURNING balance";
const APPEND: &str = "INSERT INTO history (payer, payee, amount) VALUES (?1, ?2, ?3)";
const AUDIT: &str = "SELECT sum(balance), (SELECT count(*) FROM history) FROM accounts";

type Database = State<Arc<Mutex<Connection>>>;
type Reply<T> = Result<Json<T>, StatusCode>;

async fn blocking<T: Send + 'static>(
    State(database): Database,
    work: impl FnOnce(&mut Connection) -> rusqlite::Result<Reply<T>> + Send + 'static,
) -> Reply<T> {
    let mut connection = database.lock_owned().await;
    let result = tokio::task::spawn_blocking(move || work(&mut connection)).await.unwrap();
    result.unwrap_or_else(|error| {
        eprintln!("{error}");
        Err(StatusCode::INTERNAL_SERVER_ERROR)
    })
}

async fn transfer(database: Database, Json(Transfer { from, to, amount }): Json<Transfer>) -> Reply<i64> {
    blocking(database, move |connection| {
        let tx = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        for change in [(from, -i64::from(amount)), (to, i64::from(amount))] {
            match tx.prepare_cached(ADD)?.query_row(change, |row| row.get::<_, i64>(0)).optional()? {
                None => return Ok(Err(StatusCode::NOT_FOUND)),
                Some(..0) => return Ok(Err(StatusCode::CONFLICT)),
                Some(_) => {}
            }
        }
        let id = tx.prepare_cached(APPEND)?.insert((from, to, amount))?;
        tx.commit()?;
        Ok(Ok(Json(id)))
    })
    .await
}

async fn audit(database: Database) -> Reply<Audit> {
    blocking(database, |connection| {
        connection
            .query_row(AUDIT, (), |row| Ok(Ok(Json(Audit { total: row.get(0)?, transfers: row.get(1)? }))))
    })
    .await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let connection = Connection::open("bank.sqlite")?;
    connection.execute_batch(SCHEMA)?;
    connection.execute(OPEN_ACCOUNTS, (ACCOUNTS, OPENING_BALANCE))?;
    let routes = Router::new().route("/transfers", post(transfer)).route("/audit", get(audit));
    let app = routes.with_state(Arc::new(Mutex::new(connection)));
    Ok(axum::serve(tokio::net::TcpListener::bind(address()).await?, app.into_make_service()).await?)
}
