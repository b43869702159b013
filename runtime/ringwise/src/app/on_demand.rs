//! The part of an app that a program without one may use through `Core::current`: the HTTP client. It starts with the first request.

use super::accesses::no_data_directory;
use super::handle::{Core, Operation};
use crate::executor::User;
use crate::executor::oneshot::Sender;
use crate::executor::service::Guest;
use machine::{ConnId, Context, DisconnectReason, Input, Metrics, TimerId};
use web::client::{ClientConfig, ClientError, ClientResponse, HttpClient};

type Client = HttpClient<Sender<Result<ClientResponse, ClientError>>>;

#[derive(Default)]
pub(crate) struct OnDemand(Option<Box<Client>>);

impl OnDemand {
    fn with_client(&mut self, handle: impl FnOnce(&mut Client)) {
        if let Some(client) = &mut self.0 {
            handle(client);
        }
    }
}

impl User for OnDemand {
    fn start_operation(&mut self, cx: &mut impl Context) {
        match Core::current().next_operation().expect("the executor counts the app's operations") {
            Operation::Fetch(request, response) => {
                let client = self.0.get_or_insert_with(|| Box::new(HttpClient::new(ClientConfig::default())));
                client.send(*request, response, cx);
            }
            Operation::Access(_, _, result) => result.send(Err(no_data_directory())),
            Operation::Respond(..) | Operation::EndResponse { .. } => {
                unreachable!("only an app has handlers")
            }
        }
    }

    #[inline]
    fn step(&mut self, _: &mut impl Context) -> bool {
        let finished = self.0.as_mut().and_then(|client| client.finished());
        finished.map(|(sender, response)| sender.send(response)).is_some()
    }

    fn has_operations(&self) -> bool {
        self.0.as_ref().is_some_and(|client| !client.is_empty())
    }

    fn close(&mut self, cx: &mut impl Context) {
        self.with_client(|client| client.close_idle(cx));
    }
}

impl Guest for OnDemand {
    fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.with_client(|client| client.on_open(conn, cx));
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        self.with_client(|client| client.on_bytes(conn, input, cx));
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.with_client(|client| client.on_writable(conn, cx));
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.with_client(|client| client.on_read_closed(conn, cx));
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        self.with_client(|client| client.on_close(conn, reason, cx));
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        self.with_client(|client| _ = client.on_timer(timer, cx));
    }

    fn metrics(&self, into: &mut Metrics) {
        self.0.iter().for_each(|client| client.metrics(into));
    }
}
