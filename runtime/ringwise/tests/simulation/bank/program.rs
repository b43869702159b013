//! A bank with a shard for each account. It keeps the accounts in memory, and saves them when it stops.
//!
//! The request `ID FROM TO AMOUNT` makes a transfer, once for each id. An empty line asks for the balances.

use crate::bugs::Bug;
use crate::{listen, numbers, read_line};
use ringwise::net::TcpStream;
use ringwise::shards::Sharded;
use ringwise::sync::Mutex;
use ringwise::task::spawn;
use ringwise::time::{Duration, timeout};
use ringwise::{fs, signal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;

pub(super) const ACCOUNTS: usize = 4;

struct Account {
    number: usize,
    balance: Cell<i64>,
    /// The ids of the transfers that have changed this account.
    done: RefCell<BTreeSet<i64>>,
    lock: Mutex<()>,
}

#[derive(Clone, Copy)]
struct Transfer {
    id: i64,
    from: usize,
    to: usize,
    amount: i64,
}

pub(super) async fn main() -> io::Result<()> {
    let accounts = Sharded::start(ACCOUNTS, Account::load).await?;
    let own = accounts.clone();
    spawn(listen(move |client| serve(client, own.clone())));
    signal::shutdown().await;
    if Bug::HastyStop.is_planted() {
        return accounts.call_all(async |account| account.save().await).await.map(drop);
    }
    accounts.stop(async |account| account.save().await).await
}

async fn serve(mut client: TcpStream, accounts: Sharded<Account>) -> io::Result<()> {
    let reply = if let [id, from, to, amount] = numbers(&read_line(&mut client).await?)[..] {
        let transfer = Transfer { id, from: from as usize, to: to as usize, amount };
        transfer.execute(accounts).await?;
        "ok".into()
    } else {
        accounts.call_all(async |account| Ok(account.balance.get().to_string())).await?.join(" ")
    };
    client.write_all(format!("{reply}\n").as_bytes()).await
}

impl Transfer {
    /// Locks the account with the lower number first.
    async fn execute(self, accounts: Sharded<Account>) -> io::Result<()> {
        let is_ordered = self.from < self.to || Bug::LockOrder.is_planted();
        let (first, second) = if is_ordered { (self.from, self.to) } else { (self.to, self.from) };
        let own = accounts.clone();
        let locked = async move |account: &Account| {
            let _lock = account.lock.lock().await;
            if account.done.borrow().contains(&self.id) && !Bug::RepeatedRetry.is_planted() {
                return Ok(());
            }
            let both = async {
                own.call_partition(second, async move |other| other.lock_and_apply(self).await).await?;
                account.apply(self).await
            };
            if Bug::CancelledTransfer.is_planted() {
                timeout(Duration::from_millis(10), both).await?
            } else {
                both.await
            }
        };
        accounts.call_partition(first, locked).await
    }
}

impl Account {
    async fn load(number: usize) -> io::Result<Self> {
        let path = format!("account{number}");
        let saved =
            if fs::try_exists(&path).await? { numbers(&fs::read_to_string(path).await?) } else { vec![0] };
        let done = RefCell::new(saved[1..].iter().copied().collect());
        Ok(Self { number, balance: Cell::new(saved[0]), done, lock: Mutex::new(()) })
    }

    async fn save(&self) -> io::Result<()> {
        let done: String = self.done.borrow().iter().map(|id| format!(" {id}")).collect();
        fs::write(format!("account{}", self.number), format!("{}{done}", self.balance.get())).await
    }

    async fn lock_and_apply(&self, transfer: Transfer) -> io::Result<()> {
        let _lock = if Bug::StaleBalance.is_planted() { None } else { Some(self.lock.lock().await) };
        self.apply(transfer).await
    }

    /// The caller must hold the lock, because the balance is read before the receipt is written.
    async fn apply(&self, transfer: Transfer) -> io::Result<()> {
        let change = if self.number == transfer.to { transfer.amount } else { -transfer.amount };
        let balance = self.balance.get() + change;
        fs::write(format!("receipt{}", self.number), balance.to_string()).await?;
        self.balance.set(balance);
        self.done.borrow_mut().insert(transfer.id);
        Ok(())
    }
}
