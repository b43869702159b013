//! Tests which HTTP messages are accepted and refused, and that fragmentation does not change the result.

mod accepted;
mod body;
mod body_oracle;
mod heads;
mod loops;
mod refused;
mod rows;
mod session;
mod trailers;
mod writer;

pub(crate) use session::{request_session, response_session};

#[test]
fn corpus_of_chunked_bodies_passes() {
    crate::corpus_files::replay("http_body", body_oracle::check);
}
