//! The client that sends the load: one [`Client`] on each core, a service like any other, so that what it measures is
//! tested in simulated time. It connects, sends what is due, checks the replies and follows the redirects of a cluster.

mod cluster_routing;
mod connections;
mod dialler;
mod head_filter;
mod http;
mod key_scan;
mod message;
mod protocol;
mod request;
mod service;

pub(crate) use service::Client;
