//! The values that a request gives to the variables in header rules.

use super::forwarded::{ClientAddress, host_port};
use super::visitor::Visitor;
use crate::config::{ClientIpFrom, Config, TrafficConfig};
use crate::routing::host_name;
use crate::rules::{SavedValues, Values, Variable, is_same_name};
use wire::http::RequestHead;

pub(super) struct RequestValues<'a> {
    pub(super) head: &'a RequestHead<'a>,
    pub(super) client: &'a ClientAddress,
    pub(super) traffic: &'a TrafficConfig,
    /// The headers that only authentication may set. A rule must not copy a client's value of them.
    pub(super) identity_headers: &'a [Box<str>],
}

impl RequestValues<'_> {
    /// Copies the values that these settings need for the response.
    pub(super) fn for_response(&self, config: &Config) -> SavedValues {
        let mut saved = SavedValues::default();
        let of_files = config.handling.files.as_ref().map_or(&[][..], |files| &files.headers);
        for rule in config.rules.all_response_headers().iter().chain(of_files) {
            rule.variables().for_each(|variable| saved.save(variable, self));
        }
        if config.handling.rewrites_redirects == Some(true) {
            saved.save(&Variable::Host, self);
            saved.save(&Variable::Port, self);
        }
        saved
    }
}

impl Values for RequestValues<'_> {
    fn write(&self, variable: &Variable, into: &mut Vec<u8>) {
        let Self { head, client, traffic, identity_headers } = self;
        let fields = &head.fields;
        let host = head.host.unwrap_or_default();
        let mut push = |text: &str| into.extend_from_slice(text.as_bytes());
        match variable {
            Variable::ClientIp => push(Visitor::of(client, fields, traffic).for_replica()),
            Variable::Scheme => push(if client.is_https(fields) { "https" } else { "http" }),
            Variable::Host => push(&host_name(host).to_ascii_lowercase()),
            Variable::Port => push(host_port(host, client.is_https(fields))),
            Variable::Method => push(head.method.as_str()),
            Variable::Path => push(head.path()),
            Variable::Query => push(head.query().unwrap_or_default()),
            Variable::Uri => {
                push(head.path());
                head.query().into_iter().flat_map(|query| ["?", query]).for_each(push);
            }
            Variable::Header(name)
                if identity_headers.iter().any(|own| is_same_name(name.as_bytes(), &**own)) => {}
            // A target in absolute form overrides the header, and has selected the application.
            Variable::Header(name) if &**name == "host" => push(host),
            Variable::Header(name) => {
                join(fields.all(name), if &**name == "cookie" { b"; " } else { b", " }, into)
            }
            Variable::ForwardedFor
                if client.is_trusted && traffic.client_ip_from != ClientIpFrom::XForwardedFor =>
            {
                let visitor = Visitor::of(client, fields, traffic);
                let earlier = visitor.is_known().then_some(visitor.nearest);
                join(earlier.into_iter().chain([&*client.text]).map(str::as_bytes), b", ", into);
            }
            Variable::ForwardedFor => {
                let earlier = fields.all("x-forwarded-for").filter(|_| client.is_trusted);
                join(earlier.chain([client.text.as_bytes()]), b", ", into);
            }
        }
    }
}

fn join<'a>(lines: impl Iterator<Item = &'a [u8]>, separator: &[u8], into: &mut Vec<u8>) {
    let parts = lines.filter(|line| !line.is_empty()).flat_map(|line| [separator, line]);
    parts.skip(1).for_each(|part| into.extend_from_slice(part));
}
