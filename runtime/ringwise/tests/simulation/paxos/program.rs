//! A counter on three nodes, by CASPaxos (Rystsov, 2018). Each node is an acceptor, and proposes the changes that its clients request.

use crate::bugs::Bug;
use crate::{ask, listen, read_line};
use ringwise::fs::{self, File};
use ringwise::net::TcpStream;
use ringwise::sync::{Mutex, mpsc};
use ringwise::task::spawn;
use ringwise::time::{Duration, timeout};
use std::cell::Cell;
use std::io;
use std::rc::Rc;

pub(super) const NODES: [&str; 3] = ["a", "b", "c"];
const QUORUM: usize = 2;
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// The highest promised ballot, and the ballot and the value that were last accepted.
type State = [u64; 3];

struct Replica {
    id: u64,
    file: File,
    state: Mutex<State>,
    highest_ballot: Cell<u64>,
}

pub(super) async fn main(id: u64) -> io::Result<()> {
    let file = File::options().write(true).create(true).open("state").await?;
    if !Bug::UnsyncedAcceptorFile.is_planted() {
        fs::sync_dir(".").await?;
    }
    let stored = fs::read("state").await?;
    let state =
        [0, 1, 2].map(|index| stored.as_chunks().0.get(index).map_or(0, |word| u64::from_le_bytes(*word)));
    let replica =
        Rc::new(Replica { id, file, state: Mutex::new(state), highest_ballot: Cell::new(state[0]) });
    listen(|peer| serve(replica.clone(), peer)).await
}

async fn serve(replica: Rc<Replica>, mut peer: TcpStream) -> io::Result<()> {
    let request = read_line(&mut peer).await?;
    let (command, arguments) = request.split_once(' ').expect("each request has arguments");
    let reply = match (command, &numbers(arguments)[..]) {
        ("add", &[added]) => replica.add(added).await,
        (_, &[ballot]) => replica.vote(ballot, None).await?,
        (_, &[ballot, value]) => replica.vote(ballot, Some(value)).await?,
        _ => unreachable!("there is no other request"),
    };
    peer.write_all(format!("{reply}\n").as_bytes()).await
}

fn numbers(line: &str) -> Vec<u64> {
    crate::numbers(line).into_iter().map(i64::unsigned_abs).collect()
}

impl Replica {
    /// Promises a ballot, or accepts its value. The reply is the accepted ballot and value, or only the promise that forbids the request.
    async fn vote(&self, ballot: u64, value: Option<u64>) -> io::Result<String> {
        let mut state = self.state.lock().await;
        let [promised, accepted, old] = *state;
        let new = match value {
            None if ballot > promised => [ballot, accepted, old],
            Some(value) if ballot >= promised || Bug::BrokenPromise.is_planted() => {
                [promised.max(ballot), ballot, value]
            }
            None | Some(_) => return Ok(promised.to_string()),
        };
        self.file.write_all_at(new.map(u64::to_le_bytes).as_flattened(), 0).await?;
        if !(Bug::UnsyncedVote.is_planted() && value.is_some()) {
            self.file.sync_data().await?;
        }
        *state = new;
        Ok(format!("{accepted} {old}"))
    }

    async fn add(&self, added: u64) -> String {
        if added == 0 && Bug::LocalRead.is_planted() {
            return self.state.lock().await[2].to_string();
        }
        match self.propose(added).await {
            Err("unknown") if Bug::RetriedProposal.is_planted() => self.propose(added).await,
            Err("unknown") if Bug::UnknownAsRefused.is_planted() => Err("refused"),
            result => result,
        }
        .map_or_else(String::from, |value| value.to_string())
    }

    async fn propose(&self, added: u64) -> Result<u64, &'static str> {
        let ballot = (self.highest_ballot.get() / 4 + 1) * 4 + self.id;
        self.highest_ballot.set(ballot);
        let promises = self.gather(format!("prepare {ballot}\n"), QUORUM).await.ok_or("refused")?;
        let (_, latest) =
            if Bug::FirstPromiseWins.is_planted() { promises[0] } else { *promises.iter().max().unwrap() };
        let value = latest + added;
        if added > 0 || !Bug::NoWriteBack.is_planted() {
            let quorum = if Bug::SmallQuorum.is_planted() { 1 } else { QUORUM };
            self.gather(format!("accept {ballot} {value}\n"), quorum).await.ok_or("unknown")?;
        }
        Ok(value)
    }

    /// Sends a request to all nodes, and returns the first votes if there are enough.
    async fn gather(&self, request: String, quorum: usize) -> Option<Vec<(u64, u64)>> {
        let (sender, mut replies) = mpsc::channel(NODES.len());
        for node in NODES {
            let (sender, request) = (sender.clone(), request.clone());
            spawn(async move { _ = sender.send(timeout(REPLY_TIMEOUT, ask(node, request)).await).await });
        }
        drop(sender);
        let mut votes = Vec::new();
        while votes.len() < quorum {
            match replies.recv().await?.ok().and_then(Result::ok).map(|reply| numbers(&reply)).as_deref() {
                Some(&[ballot, value]) => votes.push((ballot, value)),
                Some(&[promised]) => self.highest_ballot.update(|ballot| ballot.max(promised)),
                _ if Bug::SilenceAsVote.is_planted() => votes.push((0, 0)),
                _ => {}
            }
        }
        Some(votes)
    }
}
