//! The bank on axum and PostgreSQL. The second argument is the connection string.

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router, http::StatusCode};
use deadpool_postgres::tokio_postgres::{self, NoTls, error::SqlState};
use deadpool_postgres::{Manager, Pool};
use std::error::Error;
use web_bench::address;
use web_bench::bank::{ACCOUNTS, Audit, OPENING_BALANCE, Transfer};

/// Each client of the benchmark gets a connection, so that PostgreSQL can flush all their commits together.
const CONNECTIONS: usize = 50;
/// The function makes a transfer cost one round trip. It updates the lower account first, which prevents deadlocks.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS accounts (id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
    CREATE TABLE IF NOT EXISTS history (id bigserial PRIMARY KEY, payer bigint, payee bigint, amount bigint);
    CREATE OR REPLACE FUNCTION transfer(payer bigint, payee bigint, amount bigint, OUT entry bigint) AS $$
    DECLARE change bigint := CASE WHEN payer <= payee THEN -amount ELSE amount END;
    BEGIN
        UPDATE accounts SET balance = balance + change WHERE id = least(payer, payee);
        IF NOT FOUND THEN RAISE no_data_found; END IF;
        UPDATE accounts SET balance = balance - change WHERE id = greatest(payer, payee);
        IF NOT FOUND THEN RAISE no_data_found; END IF;
        INSERT INTO history VALUES (DEFAULT, payer, payee, amount) RETURNING id INTO entry;
    END $$ LANGUAGE plpgsql;";
const OPEN_ACCOUNTS: &str =
    "INSERT INTO accounts SELECT generate_series(0, $1::bigint - 1), $2 ON CONFLICT DO NOTHING";
const AUDIT: &str = "SELECT sum(balance)::bigint, (SELECT count(*) FROM history) FROM accounts";

type Reply<T> = Result<Json<T>, StatusCode>;

fn failure(error: impl Error) -> StatusCode {
    eprintln!("{error:?}");
    StatusCode::INTERNAL_SERVER_ERROR
}

fn refusal(error: tokio_postgres::Error) -> StatusCode {
    match error.code() {
        Some(&SqlState::NO_DATA_FOUND) => StatusCode::NOT_FOUND,
        Some(&SqlState::CHECK_VIOLATION) => StatusCode::CONFLICT,
        _ => failure(error),
    }
}

async fn transfer(pool: State<Pool>, Json(Transfer { from, to, amount }): Json<Transfer>) -> Reply<i64> {
    let client = pool.get().await.map_err(failure)?;
    let statement = client.prepare_cached("SELECT transfer($1, $2, $3)").await.map_err(failure)?;
    let row = client.query_one(&statement, &[&from, &to, &i64::from(amount)]).await.map_err(refusal)?;
    Ok(Json(row.get(0)))
}

async fn audit(pool: State<Pool>) -> Reply<Audit> {
    let row = pool.get().await.map_err(failure)?.query_one(AUDIT, &[]).await.map_err(failure)?;
    Ok(Json(Audit { total: row.get(0), transfers: row.get(1) }))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let config = std::env::args().nth(2).expect("the second argument is the connection string").parse()?;
    let pool = Pool::builder(Manager::new(config, NoTls)).max_size(CONNECTIONS).build()?;
    // Open all connections now, because the benchmark counts the CPU time of only those processes that exist when it starts.
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(pool.get().await?);
    }
    clients[0].batch_execute(SCHEMA).await?;
    clients[0].execute(OPEN_ACCOUNTS, &[&ACCOUNTS, &OPENING_BALANCE]).await?;
    drop(clients);
    let app = Router::new().route("/transfers", post(transfer)).route("/audit", get(audit)).with_state(pool);
    Ok(axum::serve(tokio::net::TcpListener::bind(address()).await?, app.into_make_service()).await?)
}
