//! An HTTP/1.1 client for one core of a service, with host names, TLS, pooled connections, timeouts and size limits.
//!
//! A service owns one [`HttpClient`], gives it [`ClientRequest`]s, forwards the events of its connections, and takes the
//! results from [`HttpClient::finished`]. All I/O goes through the context, so the client also runs in the simulator.
//!
//! The client does not follow redirects, decompress bodies, store cookies or use proxies. It connects to any host that
//! a URL names, including hosts of the local network, so check URLs that come from users.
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

#[doc(hidden)]
pub use blocking::BlockingResponse;
pub use config::ClientConfig;
pub use decoder::ResponseDecoder;
pub use error::{ClientError, ClientErrorKind};
pub use pool::HttpClient;
pub use request::ClientRequest;
pub use response::ClientResponse;
pub use url::percent_encode;
