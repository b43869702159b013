//! The FastCGI parameters of a request.

use crate::config::{FastCgi, TrafficConfig};
use crate::proxy::forwarded::{ClientAddress, host_port};
use crate::proxy::visitor::Visitor;
use crate::routes::split_script;
use crate::routing::host_name;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use wire::fastcgi;
use wire::http::{Field, RequestHead};

/// The script that answers a request, and the parameters that are known so far (RFC 3875 section 4.1).
#[derive(Debug)]
pub(crate) struct Script {
    config: Arc<FastCgi>,
    root: Option<Vec<u8>>,
    /// The prefix that was removed from the request's path.
    prefix: Box<str>,
    pub(crate) name: Vec<u8>,
    path_info: Vec<u8>,
    parameters: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Script {
    /// `path` is normalized and rewritten.
    pub(in crate::proxy) fn new(
        config: &Arc<FastCgi>,
        path: &[u8],
        prefix: &str,
        head: &RequestHead<'_>,
        client: &ClientAddress,
        traffic: &TrafficConfig,
    ) -> Self {
        let (name, path_info) =
            split_script(path).unwrap_or((config.front_controller.as_deref().unwrap_or_default(), b""));
        let mut script = Self {
            config: config.clone(),
            root: config.root.as_deref().map(Vec::from),
            prefix: prefix.into(),
            name: name.into(),
            path_info: path_info.into(),
            parameters: BTreeMap::new(),
        };
        let is_https = client.is_https(&head.fields);
        let scheme = if is_https { "https" } else { "http" };
        let host = head.host.unwrap_or("localhost");
        let origin = Visitor::of(client, &head.fields, traffic).for_replica();
        // The port of a proxy's client is unknown.
        let remote_port = client.port.filter(|_| *origin == *client.text).map(|port| port.to_string());
        let query = head.query().map_or_else(String::new, |query| format!("?{query}"));
        let parameters = [
            ("GATEWAY_INTERFACE", "CGI/1.1"),
            ("SERVER_SOFTWARE", "ringwise"),
            ("SERVER_PROTOCOL", if client.is_http2 { "HTTP/2.0" } else { head.version.as_str() }),
            ("SERVER_NAME", &host_name(host).to_ascii_lowercase()),
            ("SERVER_PORT", host_port(host, is_https)),
            ("REQUEST_SCHEME", scheme),
            ("REQUEST_METHOD", head.method.as_str()),
            ("REQUEST_URI", &[head.path(), &query].concat()),
            ("REMOTE_ADDR", origin),
            ("REMOTE_PORT", &remote_port.unwrap_or_default()),
            // nginx always sends these three, and PHP warns when a script reads a missing parameter.
            ("REMOTE_USER", ""),
            ("CONTENT_TYPE", ""),
            ("CONTENT_LENGTH", ""),
            // php-cgi refuses to run without this parameter.
            ("REDIRECT_STATUS", "200"),
        ];
        parameters
            .into_iter()
            .chain(is_https.then_some(("HTTPS", "on")))
            .for_each(|(name, value)| script.set(name, value));
        script
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<Vec<u8>>) {
        self.parameters.insert(name.into(), value.into());
    }

    /// Records the script that a lookup has found. PHP caches scripts by their paths, so it gets the directory's real path, which changes
    /// when a symbolic link is switched to a new release.
    pub(crate) fn locate(&mut self, name: Vec<u8>, real_root: Option<&Path>) {
        if self.name != name {
            (self.name, self.path_info) = (name, Vec::new());
        }
        self.root = self.root.take().or_else(|| Some(real_root?.as_os_str().as_encoded_bytes().into()));
    }

    /// Returns the records for the head that an HTTP replica would get. `local` is the balancer's end of the client's connection.
    pub(crate) fn translate(&mut self, head: &RequestHead<'_>, local: Option<SocketAddr>) -> Option<Vec<u8>> {
        let root = self.root.take().filter(|_| !self.name.is_empty())?;
        let script_name = [self.prefix.as_bytes(), &self.name].concat();
        self.set("SCRIPT_FILENAME", [&root[..], &self.name].concat());
        self.set("DOCUMENT_URI", [&script_name[..], &self.path_info].concat());
        self.set("SCRIPT_NAME", script_name);
        self.set("DOCUMENT_ROOT", root);
        self.set("SERVER_ADDR", local.map(|local| local.ip().to_canonical().to_string()).unwrap_or_default());
        self.set("QUERY_STRING", head.query().unwrap_or_default());
        if !self.path_info.is_empty() {
            self.set("PATH_INFO", self.path_info.clone());
        }
        // A name with other characters could imitate another header, and `Proxy` would become the variable `HTTP_PROXY` (httpoxy).
        let is_plain = |name: &[u8]| name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
        let is_dropped =
            |field: &Field<'_>| ["proxy", "connection", "te", "expect"].iter().any(|name| field.is(name));
        for field in head.fields.iter().filter(|field| is_plain(field.name()) && !is_dropped(field)) {
            let name =
                field.name().iter().map(|byte| if *byte == b'-' { b'_' } else { byte.to_ascii_uppercase() });
            let value = self.parameters.entry("HTTP_".bytes().chain(name).collect()).or_default();
            if !value.is_empty() {
                value.extend(if field.is("cookie") { b"; " } else { b", " });
            }
            value.extend(field.value());
        }
        for (name, header) in [("CONTENT_TYPE", "content-type"), ("CONTENT_LENGTH", "content-length")] {
            head.fields.get(header).into_iter().for_each(|value| self.set(name, value));
        }
        self.config.clone().parameters.iter().for_each(|(name, value)| self.set(name, &**value));
        let mut records = Vec::new();
        fastcgi::write_head(
            core::mem::take(&mut self.parameters).iter().map(|(name, value)| (&name[..], &value[..])),
            &mut records,
        );
        Some(records)
    }
}
