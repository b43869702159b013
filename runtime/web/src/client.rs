//! An HTTP/1.1 client for one core of a service, with host names, TLS, pooled connections, timeouts and size limits.
//!
//! A service owns one [`HttpClient`] and gives it [`ClientRequest`]s. The service forwards connection and timer events to the client, and
//! takes the results from [`HttpClient::finished`]. All I/O goes through the context, so the client also runs in the simulator.
//!
//! The client does not follow redirects, decompress bodies, store cookies or use proxies. It connects to whichever host is in the URL, even
//! a host on the local network. Validate any URL that comes from a user. Otherwise, the user can reach internal servers through the
//! service.
//!
//! Code that manages its own connection, for example to read an endless response, can use [`ClientRequest::to_bytes`]
//! and [`ResponseDecoder`].

mod blocking;
mod config;
mod decoder;
mod error;
mod pool;
mod request;
mod response;
mod url;

pub use blocking::BlockingResponse;
pub use config::ClientConfig;
pub use decoder::ResponseDecoder;
pub use error::{ClientError, ClientErrorKind};
pub use pool::HttpClient;
pub use request::ClientRequest;
pub use response::ClientResponse;
pub use url::percent_encode;
