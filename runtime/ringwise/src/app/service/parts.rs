//! The parts that an app adds to its executor: the HTTP server and client, and the accesses to tables.

use crate::app::accesses::Accesses;
use crate::app::failures::{catching, log_handler_error};
use crate::app::handle::{Core, Operation, Reply};
use crate::app::live::Live;
use crate::app::storage::Storage;
use crate::executor::oneshot::Sender;
use crate::executor::{Name, Role, User, log_failure};
use machine::{ConnId, Context};
use web::HttpServer;
use web::client::{ClientError, ClientResponse, HttpClient};

pub(super) struct Parts<T> {
    pub(super) core: Core,
    /// The names of the tasks of each route.
    pub(super) route_names: Vec<Name>,
    pub(super) server: HttpServer<usize>,
    pub(super) live: Live,
    pub(super) client: HttpClient<Sender<Result<ClientResponse, ClientError>>>,
    pub(super) accesses: Accesses<T>,
}

impl<T> Parts<T> {
    /// Sends the result of a handler, and starts the task of a live response.
    fn respond(&mut self, reply: Reply, route: usize, cx: &mut impl Context) {
        let name = &self.route_names[route];
        if let Err(error) = &reply.result {
            log_handler_error(name, error);
        }
        let id = reply.id;
        let Some(producer) = self.live.respond(reply, &self.core, &mut self.server, cx) else { return };
        let (core, own_name) = (self.core.clone(), name.clone());
        self.core.local.start(Role::Work, name.clone(), async move {
            let result = catching(producer).await;
            core.queue(Operation::EndResponse { id, is_complete: result.is_ok() });
            if let Some(error) = result.err().filter(|error| error.status >= 500) {
                log_failure(own_name, error);
            }
        });
    }
}

impl<T: Storage> User for Parts<T> {
    fn start_operation(&mut self, cx: &mut impl Context) {
        match self.core.next_operation().expect("the executor counts the app's operations") {
            Operation::Access(owner, job, result) => self.accesses.start(owner, job, result, cx),
            Operation::Fetch(request, response) => {
                self.client.send(*request, response, cx);
            }
            Operation::Respond(reply, route) => self.respond(reply, route, cx),
            Operation::EndResponse { id, is_complete } => {
                self.live.end(id, is_complete, &mut self.server, cx)
            }
        }
    }

    #[inline]
    fn step(&mut self, cx: &mut impl Context) -> bool {
        if let Some((sender, response)) = self.client.finished() {
            sender.send(response);
        } else if let Some(ended) = self.server.ended() {
            self.live.on_ended(ended, self.core.local.is_shutting_down());
        } else {
            return self.accesses.release_durable(cx);
        }
        true
    }

    fn on_connection_woken(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.live.transfer(conn, &mut self.server, cx);
    }

    fn has_work(&self) -> bool {
        !self.server.is_empty()
    }

    fn has_calls(&self) -> bool {
        !self.accesses.is_idle()
    }

    fn has_operations(&self) -> bool {
        !self.client.is_empty()
    }

    fn close(&mut self, cx: &mut impl Context) {
        self.client.close_idle(cx);
    }
}
