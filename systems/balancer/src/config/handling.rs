//! The settings for the requests of an application or a route, apart from those for forwarding.

use super::Config;
use crate::routes::{Access, Matcher, Template};
use crate::rules::HeaderRule;
use std::sync::Arc;
use web::files::{Directory, is_compressible};

/// How an application or one of its routes handles requests. By default, they are streamed to the replicas.
#[derive(Clone, Debug, Default)]
pub struct Handling {
    /// The routes of an application, in order.
    pub routes: Vec<InnerRoute>,
    /// The access rules.
    pub access: Access,
    /// The change to the path.
    pub rewrite: Option<Rewrite>,
    /// Whether redirects are adapted to the stripped prefix and the client's host. By default, only a replica's own address is replaced.
    pub rewrites_redirects: Option<bool>,
    /// The response to every request.
    pub fixed: Option<FixedResponse>,
    /// The directory whose files answer requests.
    pub files: Option<Arc<Files>>,
    /// Set if the replicas speak FastCGI.
    pub fastcgi: Option<Arc<FastCgi>>,
    /// The application whose replicas get the requests, if it is another one.
    pub other_app: Option<Box<str>>,
    /// Whether the application has no replicas, so that a request that needs one gets status 404.
    pub lacks_replicas: bool,
    /// Whether responses are compressed.
    pub compresses: bool,
    /// The media types that are not compressed.
    pub uncompressed_types: Vec<Box<str>>,
    /// The longest request body in bytes.
    pub body_max: Option<u64>,
    /// The bodies that are received before their request goes to a replica.
    pub request_buffering: RequestBuffering,
    /// Whether a replica waits for a slow client, instead of having its response buffered.
    pub streams_responses: bool,
    /// Whether requests and responses get `X-Request-Id`.
    pub adds_request_id: bool,
    /// Whether requests are left out of the access log.
    pub is_unlogged: bool,
    /// The name under which the rate limit counts requests, if it is not the application's name.
    pub rate_limit_scope: Option<Box<str>>,
}

impl Handling {
    /// Whether responses with this `Content-Type` are compressed.
    pub(crate) fn compresses_type(&self, content_type: &[u8]) -> bool {
        let media = content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
        self.compresses
            && is_compressible(media)
            && !self.uncompressed_types.iter().any(|excepted| media.eq_ignore_ascii_case(excepted.as_bytes()))
    }

    /// Whether a request may go to a replica.
    #[must_use]
    pub fn may_forward(&self) -> bool {
        self.fixed.is_none()
            && self.files.as_ref().is_none_or(|files| files.falls_back_to_replicas || files.runs_scripts)
    }

    /// Whether the fixed response has a `Location`.
    pub(crate) fn redirects(&self) -> bool {
        self.fixed.as_ref().is_some_and(|fixed| fixed.location.is_some())
    }

    /// Whether requests with a known length need only to be forwarded.
    pub(crate) fn is_plain(&self) -> bool {
        self.routes.is_empty()
            && self.access.is_open()
            && self.files.is_none()
            && self.fastcgi.is_none()
            && self.body_max.is_none()
            && self.rewrites_redirects != Some(true)
            && self.request_buffering != RequestBuffering::Always
            && !(self.lacks_replicas || self.compresses || self.adds_request_id)
    }
}

/// Selects the request bodies that are buffered. A buffered body reaches the replica with its length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RequestBuffering {
    /// Only bodies without a length, which many applications would read as empty.
    #[default]
    WithoutLength,
    /// All bodies, so that a slow upload occupies no replica.
    Always,
    /// No body, unless FastCGI needs its length.
    Never,
}

/// A route within an application.
#[derive(Clone, Debug)]
pub struct InnerRoute {
    /// The requests that the route matches.
    pub matcher: Matcher,
    /// The paths for which the route was written with static files in mind. Its exceptions and caching rules do not extend to their fallback.
    pub file_paths: Option<Matcher>,
    /// Whether the route itself sets `fallback`.
    pub names_fallback: bool,
    /// The complete settings for those requests. Their access rules are only those that the route itself sets.
    pub config: Arc<Config>,
}

/// A change to the path of a request.
#[derive(Clone, Debug)]
pub enum Rewrite {
    /// The prefix that has matched is removed.
    StripPrefix,
    /// The path is replaced.
    Replace(Template),
}

/// A response that the balancer gives itself.
#[derive(Clone, Debug)]
pub struct FixedResponse {
    /// From 200 to 599.
    pub status: u16,
    /// The media type and the body. Without them, an error status gets the usual error page.
    pub content: Option<(Box<str>, Box<str>)>,
    /// The value of `Location`.
    pub location: Option<Template>,
}

/// A directory that is served.
#[derive(Clone, Debug)]
pub struct Files {
    /// The directory and its options.
    pub directory: Arc<Directory>,
    /// Whether a request for which there is no file goes to the replicas.
    pub falls_back_to_replicas: bool,
    /// Whether the replicas run the directory's `.php` files. Otherwise those files count as missing, so that no mistake reveals their source.
    pub runs_scripts: bool,
    /// Header rules that apply only to responses with a file.
    pub headers: Vec<HeaderRule>,
}

/// The settings for replicas that speak FastCGI.
#[derive(Debug)]
pub struct FastCgi {
    /// The directory of the scripts as the replicas see it, if it is not the directory of [`Files`].
    pub root: Option<Box<str>>,
    /// Without [`Files`], the script for paths that name none.
    pub front_controller: Option<Box<[u8]>>,
    /// Additional parameters. They replace the usual parameters of the same names.
    pub parameters: Vec<(Box<str>, Box<str>)>,
}
