//! The requests for files of one core, from the task that queues them to their replies.

use crate::app::oneshot::{self, Sender};
use crate::app::signal::Signal;
use crate::app::wait_list::WaitList;
use machine::file_io::{FileId, FileReply, FileRequest};
use machine::{Context, Ticket};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

/// Further requests of a core wait in their futures. This bounds the buffers and threads that a slow disk can occupy.
const IN_FLIGHT_MAX: usize = 64;

type ReplySender = Sender<io::Result<FileReply>>;

#[derive(Clone, Default)]
pub(in crate::app) struct FileQueue(Rc<WaitList<Waiting>>);

struct Waiting {
    request: FileRequest,
    reply: ReplySender,
    target: Rc<Target>,
}

/// The file to which requests refer. They keep it open until their replies.
#[derive(Default)]
pub(super) struct Target {
    /// `None` for a request that needs no open file.
    file: Option<(FileId, FileQueue)>,
    in_flight: RefCell<BTreeMap<Ticket, ReplySender>>,
    replied: Signal,
}

/// The service's part of the requests.
#[derive(Default)]
pub(in crate::app) struct StartedRequests {
    targets: BTreeMap<Ticket, Rc<Target>>,
    last_ticket: u64,
}

impl FileQueue {
    pub(in crate::app) async fn change_names(&self, request: FileRequest) -> io::Result<()> {
        self.execute(request, Rc::default()).await.map(drop)
    }

    pub(super) fn new_target(&self, id: FileId) -> Rc<Target> {
        Rc::new(Target {
            file: Some((id, self.clone())),
            in_flight: RefCell::default(),
            replied: Signal::default(),
        })
    }

    pub(super) async fn execute(&self, request: FileRequest, target: Rc<Target>) -> io::Result<FileReply> {
        // A write whose future was dropped must not overwrite a later one.
        while !target.in_flight.borrow().values().all(Sender::is_awaited) {
            target.replied.wait().await;
        }
        let (reply, replied) = oneshot::channel();
        let _place = self.0.push_guarded(Waiting { request, reply, target });
        replied.await
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some((id, queue)) = &self.file {
            let (reply, _) = oneshot::channel();
            queue.0.push(Waiting { request: FileRequest::Close(*id), reply, target: Rc::default() });
        }
    }
}

impl StartedRequests {
    #[inline]
    pub(in crate::app) fn start_waiting(&mut self, queue: &FileQueue, cx: &mut impl Context) {
        while !queue.0.is_empty()
            && self.targets.len() < IN_FLIGHT_MAX
            && let Some(Waiting { request, reply, target }) = queue.0.pop()
        {
            self.last_ticket += 1;
            let ticket = Ticket(self.last_ticket);
            target.in_flight.borrow_mut().insert(ticket, reply);
            self.targets.insert(ticket, target);
            cx.file_request(ticket, request);
        }
    }

    pub(in crate::app) fn on_reply(&mut self, ticket: Ticket, reply: io::Result<FileReply>) {
        let target = self.targets.remove(&ticket).expect("a request has one reply");
        target.in_flight.borrow_mut().remove(&ticket).expect("a started request has a sender").send(reply);
        target.replied.wake_waiters();
    }
}
