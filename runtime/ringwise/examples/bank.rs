//! A bank with logins, atomic transfers, a paged history and a live feed. The same handlers run on one node and on three.
//!
//! ```text
//! cargo run -p ringwise --features raft,tls --example bank -- ADDRESS DIRECTORY [NODE KEY_FILE LINK_ADDRESS...]
//! curl -c alice localhost:8080/login -d '{"name": "alice", "password": "secret"}'
//! curl -c bob localhost:8080/login -d '{"name": "bob", "password": "secret"}'
//! curl -b bob localhost:8080/feed &
//! curl -b alice -X PUT localhost:8080/transfers/rent -d '{"to": "bob", "amount": 30}'
//! curl -b alice localhost:8080/history
//! ```
//!
//! The variable `RESTORE` names a backup with which to fill an empty directory.

use ringwise::app::{App, Core, HttpError, Keys, Request, Response, Result, Table, Transaction};
use ringwise::task::try_spawn_blocking;
use ringwise::{ClusterKey, Runtime};
use serde::{Deserialize, Serialize};
use std::net::ToSocketAddrs;

const PASSWORD_HASHES: Table<String> = Table::transactional("password hashes");
const SESSIONS: Table<String> = Table::transactional("sessions");
const ACCOUNTS: Table<Account> = Table::transactional("accounts");
/// The key is the sender's name and the ID that the sender has chosen.
const TRANSFERS: Table<()> = Table::transactional("transfers");
/// The key is the account's name and the entry's number.
const HISTORY: Table<Entry> = Table::transactional("history");
const OPENING_BALANCE: i64 = 100;
const HASH_COST: u32 = if cfg!(test) { 4 } else { 10 };

#[derive(Serialize, Deserialize)]
struct Account {
    balance: i64,
    entries: u64,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    other: String,
    amount: i64,
}

#[derive(Deserialize)]
struct Login {
    name: String,
    password: String,
}

#[derive(Deserialize)]
struct Transfer {
    to: String,
    amount: u32,
}

/// The first login with a name opens its account.
async fn login(request: Request, core: Core) -> Result {
    let Login { name, password } = request.json()?;
    if !(1..=32).contains(&name.len()) || name.contains('/') || !(1..=72).contains(&password.len()) {
        return Err(HttpError::new(400, "a name has 1 to 32 bytes and no slash, and a password has 1 to 72"));
    }
    let hash = match PASSWORD_HASHES.get(&core, &name).await? {
        Some(hash) => {
            try_spawn_blocking(move || bcrypt::verify(password, &hash).map(|ok| ok.then_some(hash))).await??
        }
        None => Some(try_spawn_blocking(|| bcrypt::hash(password, HASH_COST)).await??),
    };
    let token = core.token();
    core.transaction(move |tx| {
        match (tx.get(PASSWORD_HASHES, &name)?, hash) {
            (None, Some(hash)) => {
                tx.insert(PASSWORD_HASHES, &name, &hash)?;
                tx.insert(ACCOUNTS, &name, &Account { balance: OPENING_BALANCE, entries: 0 })?;
            }
            (_, None) => return Err(HttpError::new(403, "the password is wrong")),
            (stored, verified) if stored == verified => {}
            _ => return Err(HttpError::new(503, "another login has just opened the account; try again")),
        }
        tx.insert(SESSIONS, &token, &name)?;
        Ok(Response::empty(204).cookie("session", token))
    })
    .await
}

async fn authenticate(request: &Request, core: Core) -> Result<String> {
    let name = SESSIONS.get(&core, request.cookie("session").unwrap_or_default()).await?;
    name.ok_or_else(|| HttpError::new(401, "log in first"))
}

/// A repeated ID changes nothing, so a client can safely retry after any error.
async fn transfer(request: Request, core: Core, from: String) -> Result {
    let id = format!("{from}/{}", request.parameter::<String>("id")?);
    let Transfer { to, amount } = request.json()?;
    core.transaction(move |tx| {
        if tx.get(TRANSFERS, &id)?.is_none() {
            tx.insert(TRANSFERS, &id, &())?;
            book(tx, &from, Entry { other: to.clone(), amount: -i64::from(amount) })?;
            book(tx, &to, Entry { other: from, amount: amount.into() })?;
        }
        Ok(Response::empty(204))
    })
    .await
}

fn book(tx: &mut Transaction<'_>, name: &str, entry: Entry) -> Result<()> {
    let old = tx.get(ACCOUNTS, name)?.ok_or_else(|| HttpError::new(404, "there is no such account"))?;
    let account = Account { balance: old.balance + entry.amount, entries: old.entries + 1 };
    if account.balance < 0 {
        return Err(HttpError::new(409, "the balance is too low"));
    }
    tx.insert(HISTORY, &format!("{name}/{:012}", account.entries), &entry)?;
    tx.insert(ACCOUNTS, name, &account)
}

/// Returns the newest entries. For the next page, pass the last key as `before`.
async fn history(request: Request, core: Core, name: String) -> Result {
    let mut keys = Keys::prefix(format!("{name}/")).reverse().limit(20);
    if let Some(key) = request.query::<String>("before")? {
        keys = keys.before(key);
    }
    Ok(Response::json(&HISTORY.scan(&core, keys).await?))
}

/// Sends the account now and after every change.
async fn feed(_: Request, core: Core, name: String) -> Result {
    let mut watch = HISTORY.watch(&core, &format!("{name}/"));
    Ok(Response::events(async move |events| {
        loop {
            events.send_json(&ACCOUNTS.get(&core, &name).await?).await?;
            watch.changed().await?;
        }
    }))
}

fn app(address: &str) -> App {
    let app = App::new().listen(address).body_max(1024).health_routes();
    app.post("/login", login).guarded(authenticate, |group| {
        group
            .get("/account", async |_, core, name| Ok(Response::json(&ACCOUNTS.get(&core, &name).await?)))
            .put("/transfers/{id}", transfer)
            .get("/history", history)
            .get("/feed", feed)
    })
}

fn main() -> ringwise::Result {
    let backup = std::env::var_os("RESTORE").map(std::fs::read).transpose()?;
    let app = |address: &str| backup.into_iter().fold(app(address), App::restore);
    match &std::env::args().collect::<Vec<_>>()[..] {
        [_, address, directory] => Runtime::new(app(address)).data(directory).serve(),
        [_, address, directory, node, key_file, links @ ..] => {
            let key = ClusterKey::new(&std::fs::read(key_file)?).ok_or("the key is too short")?;
            let own = links.get(node.parse::<usize>()?).ok_or("NODE must be the index of a link address")?;
            let listen = own.to_socket_addrs()?.next().ok_or("this node's name has no address")?;
            Runtime::new(app(address))
                .data(directory)
                .replicate_by_name(node.parse()?, listen, links, key)
                .serve()
        }
        _ => Err("usage: bank ADDRESS DIRECTORY [NODE KEY_FILE LINK_ADDRESS...]".into()),
    }
}

#[test]
fn balances_and_acknowledged_transfers_survive_faults() {
    use ringwise::app::{AppService, ClientRequest, ReplicatedService};
    use ringwise::{NodeId, Service, SimHttp, sim};
    use serde_json::json;
    fn test<S: Service>(sim: &mut sim::Simulation<S>) {
        let names = ["alice", "bob", "carol"];
        let login = |name| ClientRequest::post("/login").json(&json!({ "name": name, "password": "secret" }));
        let sessions = sim.http_with_retries(names.map(login));
        let cookie = |user: usize| sessions[user].header("set-cookie").unwrap();
        let mut expected = [OPENING_BALANCE; 3];
        for round in 0..12 {
            let (amount, to) = (sim.workload().next_u64() as i64 & 31, |from| (from + 1 + round % 2) % 3);
            let responses = sim.http_with_retries((0..3).map(|from| {
                let body = json!({ "to": names[to(from)], "amount": amount << from });
                ClientRequest::put(format!("/transfers/{round}")).header("Cookie", cookie(from)).json(&body)
            }));
            for from in (0..3).filter(|from| responses[*from].status == 204) {
                expected[from] -= amount << from;
                expected[to(from)] += amount << from;
            }
            sim.run_for(std::time::Duration::from_millis(300));
        }
        (0..sim.nodes()).for_each(|node| sim.power_cut(NodeId(node)));
        sim.stop_faults();
        let read = |user| ClientRequest::get("/account").header("Cookie", cookie(user));
        for (response, balance) in sim.http_with_retries((0..3).map(read)).iter().zip(expected) {
            assert_eq!(response.json::<Account>().unwrap().balance, balance);
        }
    }
    let runs = || sim::seeds(10).cores(2).faults(sim::Faults::disastrous());
    runs().run::<AppService>(app("localhost:80"), test);
    runs().nodes(3).run::<ReplicatedService>(app("localhost:80").replicated(3), test);
}
