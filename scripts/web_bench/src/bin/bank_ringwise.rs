//! The bank on Ringwise.

use ringwise::app::{App, Core, HttpError, Keys, Request, Response, Result, Table};
use web_bench::address;
use web_bench::bank::{ACCOUNTS, Audit, OPENING_BALANCE, Transfer};

const BALANCES: Table<i64> = Table::transactional("balances");
const HISTORY: Table<Transfer> = Table::transactional("history");
const COUNTERS: Table<i64> = Table::transactional("counters");

async fn transfer(request: Request, core: Core) -> Result {
    let transfer: Transfer = request.json()?;
    let amount = i64::from(transfer.amount);
    let committed = core.transaction(move |tx| {
        for (account, change) in [(transfer.from, -amount), (transfer.to, amount)] {
            let key = account.to_string();
            let balance = tx.get(BALANCES, &key)?.ok_or_else(|| HttpError::new(404, "no such account"))?;
            if balance + change < 0 {
                return Err(HttpError::new(409, "insufficient funds"));
            }
            tx.insert(BALANCES, &key, &(balance + change))?;
        }
        let id = tx.get(COUNTERS, "history")?.unwrap_or(0) + 1;
        tx.insert(COUNTERS, "history", &id)?;
        tx.insert(HISTORY, &format!("{id:012}"), &transfer)?;
        Ok(id)
    });
    Ok(Response::json(&committed.await?))
}

async fn audit(_: Request, core: Core) -> Result {
    let audit = core.read(|tx| {
        let total = tx.scan(BALANCES, Keys::prefix(""))?.iter().map(|(_, balance)| balance).sum();
        Ok(Audit { total, transfers: tx.scan(HISTORY, Keys::prefix(""))?.len() as i64 })
    });
    Ok(Response::json(&audit.await?))
}

fn main() -> ringwise::Result {
    let app = App::new().migration(1, |tx| {
        for account in 0..ACCOUNTS {
            tx.insert(BALANCES, &account.to_string(), &OPENING_BALANCE)?;
        }
        Ok(())
    });
    let app = app.post("/transfers", transfer).get("/audit", audit);
    ringwise::Runtime::new(app.listen(address())).data("bank-data").serve()
}
