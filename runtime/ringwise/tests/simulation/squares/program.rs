//! Squares numbers concurrently on several cores, and replies in the order of the requests.
//!
//! A request is a length of one byte and a decimal number. A reply is a line.

use crate::bugs::Bug;
use crate::listen;
use ringwise::net::TcpStream;
use ringwise::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use ringwise::shards::Sharded;
use ringwise::sync::oneshot;
use ringwise::task::{spawn, spawn_blocking, spawn_on};
use ringwise::time::{Duration, timeout};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::rc::Rc;

/// An idle reader checks this often whether its writer has failed.
const IDLE_PERIOD: Duration = Duration::from_millis(1);

/// The numbers that wait for a worker.
type Inputs = Sharded<RefCell<BTreeSet<u64>>>;

/// The lines that a connection will send, in order.
#[derive(Default)]
struct Outbox {
    lines: RefCell<VecDeque<oneshot::Receiver<String>>>,
    sleeping_writer: Cell<Option<oneshot::Sender<()>>>,
}

pub(super) async fn main() -> io::Result<()> {
    let inputs = Inputs::start_on_each_core(async |_| Ok(RefCell::default())).await?;
    listen(|client| serve(client, inputs.clone())).await
}

async fn serve(client: TcpStream, inputs: Inputs) -> io::Result<()> {
    let (mut reader, writer) = client.into_split();
    let outbox = Rc::new(Outbox::default());
    let writer = spawn(outbox.clone().write_to(writer));
    while !writer.is_finished() {
        let Some(number) = next_request(&mut reader).await? else { continue };
        let is_late = Bug::TaskOrder.is_planted() || Bug::ClosureOrder.is_planted();
        let mut place = (!is_late).then(|| outbox.reserve());
        let (outbox, inputs) = (outbox.clone(), inputs.clone());
        spawn(async move {
            if Bug::TaskOrder.is_planted() {
                place = Some(outbox.reserve());
            }
            let line = square(number, inputs).await?.to_string();
            io::Result::Ok(place.unwrap_or_else(|| outbox.reserve()).send(line))
        });
    }
    Ok(())
}

/// Returns `None` if no request has begun within the idle period.
async fn next_request(reader: &mut OwnedReadHalf) -> io::Result<Option<u64>> {
    if Bug::CancelledRead.is_planted() {
        return timeout(IDLE_PERIOD, read_number(reader)).await.ok().transpose();
    }
    match timeout(IDLE_PERIOD, reader.readable()).await {
        Ok(_) => read_number(reader).await.map(Some),
        Err(_) => Ok(None),
    }
}

async fn read_number(reader: &mut OwnedReadHalf) -> io::Result<u64> {
    let length = reader.next_bytes(1).await?[0];
    let digits = reader.next_bytes(length.into()).await?;
    String::from_utf8_lossy(&digits).parse().map_err(io::Error::other)
}

/// Stores the input on core 1, from where a worker on core 2 fetches it.
async fn square(number: u64, inputs: Inputs) -> io::Result<u64> {
    let stored = inputs.call_partition(1, async move |waiting| Ok(waiting.borrow_mut().insert(number)));
    if !Bug::MessageOrder.is_planted() {
        stored.await?;
    }
    let worker = spawn_on(inputs.core_of(2), async move || {
        let input =
            inputs.call_partition(1, async move |waiting| Ok(waiting.borrow_mut().take(&number))).await?;
        let input = input.expect("the input has arrived");
        Ok(spawn_blocking(move || input * input).await?)
    });
    worker.await?
}

impl Outbox {
    fn reserve(&self) -> oneshot::Sender<String> {
        let (place, line) = oneshot::channel();
        self.lines.borrow_mut().push_back(line);
        if let Some(writer) = self.sleeping_writer.take() {
            let _ = writer.send(());
        }
        place
    }

    async fn write_to(self: Rc<Self>, mut writer: OwnedWriteHalf) -> io::Result<()> {
        loop {
            for line in self.lines.take() {
                writer.write_all(format!("{}\n", line.await.map_err(io::Error::other)?).as_bytes()).await?;
            }
            if self.lines.borrow().is_empty() || Bug::LostWakeUp.is_planted() {
                let (wake, woken) = oneshot::channel();
                self.sleeping_writer.set(Some(wake));
                let _ = woken.await;
            }
        }
    }
}
