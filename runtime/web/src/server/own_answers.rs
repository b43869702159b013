//! Reports the requests that the server answers without the service, such as those for unknown paths, so that the service can log them.

use crate::request::{Request, RequestId};
use crate::route::Parameters;
use crate::server::HttpServer;
use crate::server::session::Session;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::net::IpAddr;
use wire::Outcome;
use wire::http::RequestReader;

#[derive(Debug)]
pub(super) struct OwnAnswer {
    id: RequestId,
    head: Box<[u8]>,
    from: Option<IpAddr>,
    status: u16,
}

impl<R: Copy> HttpServer<R> {
    /// Sets whether the server records its own answers. If it does, the service must take all of them after every event, and
    /// `Limits::places_max` should be 1, because only the latest head of a connection is kept.
    #[must_use]
    pub fn with_own_answers(self, are_recorded: bool) -> Self {
        Self { own_answers: are_recorded.then(VecDeque::new), ..self }
    }

    /// Takes the next request that the server has answered itself, and returns its status. `convert` gets the request without its body,
    /// and the client's address.
    #[inline]
    pub fn next_own_answer<T>(
        &mut self,
        convert: impl FnOnce(Request<'_, ()>, Option<IpAddr>) -> T,
    ) -> Option<(T, u16)> {
        let OwnAnswer { id, head, from, status } = self.own_answers.as_mut()?.pop_front()?;
        let Outcome::Done { value: head, .. } = RequestReader::new(self.config.limits.http).next(&head)
        else {
            return None;
        };
        let request =
            Request { id, to: (), head, parameters: Parameters::default(), body: Cow::Borrowed(b"") };
        Some((convert(request, from), status))
    }

    /// Records a response if its request has not been delivered to the service.
    #[inline]
    pub(super) fn record_own_answer(&mut self, session: &mut Session, id: RequestId, status: u16) {
        if let Some(answers) = &mut self.own_answers
            && let Some((_, head)) = session.undelivered.take_if(|(ticket, _)| *ticket == id.ticket)
        {
            answers.push_back(OwnAnswer { id, head, from: session.from, status });
        }
    }
}
