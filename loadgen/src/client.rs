//! The client that generates the load. Each core runs one [`Client`], which connects, sends the requests that are due, checks the replies
//! and follows cluster redirects. The client is an ordinary `Service` of the runtime, so its measurements can be tested in simulated time.

mod body_check;
mod cluster_routing;
mod connections;
mod dialler;
mod grpc;
mod head_filter;
mod http;
mod http2;
mod key_scan;
mod list_append;
mod map_queries;
mod message;
mod protocol;
mod replay;
mod request;
mod service;

pub(crate) use list_append::record_transactions;
pub(crate) use service::Client;
