//! The options that define HTTP requests and their expected responses.

use super::units;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub(crate) struct HttpArgs {
    /// HTTP: the method; by default GET, or POST if there is a body. `{key}` in the path, headers and body is replaced
    /// by the request's key.
    #[arg(long)]
    pub(crate) method: Option<String>,

    /// HTTP: a header, `Name: value`; can be given several times. As in curl, `Name;` sends an empty value and `Name:`
    /// omits the header, and @FILE reads headers from a file.
    #[arg(short = 'H', long)]
    pub(crate) header: Vec<String>,

    /// HTTP: the request body, or @FILE to read it from a file, which may be binary.
    #[arg(long)]
    pub(crate) body: Option<String>,

    /// HTTP: a file with one body per line. Requests use the bodies in turn.
    #[arg(long, conflicts_with = "body")]
    pub(crate) body_file: Option<PathBuf>,

    /// HTTP: a file of paths to request instead of the target's path, one per line. A line may also be a full URL on
    /// the target server. A line may begin with a weight, which defaults to 1: the line `3 /cart` is requested three
    /// times as often as a line without a weight.
    #[arg(long)]
    pub(crate) urls: Option<PathBuf>,

    /// HTTP: use HTTP/2, with --pipeline concurrent streams on each connection. Without TLS, the server must accept HTTP/2 without an
    /// upgrade (prior knowledge).
    #[arg(long, alias = "http2-prior-knowledge")]
    pub(crate) http2: bool,

    /// HTTP: follow redirects to the same server. A request is then timed until its last response.
    #[arg(short = 'L', long)]
    pub(crate) follow_redirects: bool,

    /// HTTP: the statuses that count as success.
    #[arg(long, default_value = "200-299", value_parser = units::http_statuses)]
    pub(crate) expect_status: (u16, u16),

    /// HTTP: text that each response body must contain. A compressed body is decompressed first.
    #[arg(long)]
    pub(crate) expect_body: Option<String>,

    /// HTTP: ask for compressed responses (gzip, deflate, br or zstd), and count a body that cannot be decompressed as an error.
    #[arg(long)]
    pub(crate) compressed: bool,
}

impl HttpArgs {
    /// Returns whether the requests are read from local files.
    pub(crate) fn reads_files(&self) -> bool {
        let body_is_file = self.body.as_ref().is_some_and(|body| body.starts_with('@'));
        let header_is_file = self.header.iter().any(|header| header.starts_with('@'));
        body_is_file || header_is_file || self.body_file.is_some() || self.urls.is_some()
    }
}
