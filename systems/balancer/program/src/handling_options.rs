//! The options for static files, compression, request bodies, access rules and FastCGI. They can be set for the server, for an application
//! and for a route, and an empty string turns an inherited option off.

use super::option_values::{header_name, network};
use super::rule_options::{OrEmpty, given, or_empty};
use balancer::{Access, AccessRule, FastCgi, Files, ForwardAuth, Handling, HeaderRule, RequestBuffering};
use clap::Args;
use clap::builder::BoolishValueParser;
use cli::options::values;
use reactor::ExitError;
use reactor::cgroup::ContainerLimits;
use rustix::process::{Resource, getrlimit};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use web::Network;
use web::client::ClientRequest;
use web::files::{self, Directory};

const FRONT_CONTROLLER: &str = "/index.php";
const FILE_CACHE_BYTES: u64 = 64 << 20;
/// By default, the file cache takes at most one of this many parts of a container's memory.
const FILE_CACHE_PARTS: u64 = 16;

pub(super) fn default_file_cache() -> usize {
    let limit = ContainerLimits::of_this_process().memory.unwrap_or(u64::MAX);
    FILE_CACHE_BYTES.min(limit / FILE_CACHE_PARTS) as usize
}

/// The rest of a memory limit is needed for the kernel's socket buffers, the state of connections and the allocator's overhead.
pub(super) fn default_buffer_memory() -> usize {
    let limits = [ContainerLimits::of_this_process().memory, getrlimit(Resource::Data).current];
    let limit = limits.into_iter().flatten().min().unwrap_or(u64::MAX);
    (limit / 8 * 3).clamp(16 << 20, 192 << 20) as usize
}

#[derive(Args, Clone)]
pub(super) struct HandlingOptions {
    /// Directory of static files. If there are replicas too, they get the requests for which there is no file
    #[arg(long, env = "RINGWISE_FILES", value_name = "DIR")]
    pub(super) files: Option<String>,
    /// Names of the files that stand for their directory [default: index.html; with FastCGI, index.php before it]
    #[arg(long, env = "RINGWISE_INDEX", value_name = "NAME", value_delimiter = ',', value_parser = or_empty(index_name))]
    index: Vec<OrEmpty<Box<str>>>,
    /// The response if a file does not exist: the file at a path such as /index.html or {path}.html, `replicas`, or `none` for status 404.
    /// Repeatable; the first file that exists answers [default: replicas if there are any; with FastCGI, /index.php]
    #[arg(long, env = "RINGWISE_FALLBACK", value_name = "PATH", value_parser = fallback)]
    pub(super) fallback: Vec<Fallback>,
    /// Directory outside --files into which symbolic links may lead. Repeatable
    #[arg(long, env = "RINGWISE_LINK_TARGETS", value_name = "DIR")]
    link_targets: Vec<String>,
    /// The start of `files` for which a route also tries the directories of the application's versions.
    #[arg(skip)]
    release: Option<PathBuf>,
    /// Also serve files and directories whose names begin with a dot
    #[arg(long, env = "RINGWISE_DOTFILES", value_parser = BoolishValueParser::new())]
    dotfiles: bool,
    /// Like --response-header, but only for responses with a static file. Repeatable
    #[arg(long, env = "RINGWISE_FILE_HEADER", value_name = "RULE", allow_hyphen_values = true, value_parser = or_empty(str::parse::<HeaderRule>))]
    pub(super) file_header: Vec<OrEmpty<HeaderRule>>,
    /// Compress text responses with zstd, Brotli or gzip
    #[arg(long, env = "RINGWISE_COMPRESS", value_parser = BoolishValueParser::new())]
    compress: bool,
    /// Media types that --compress leaves alone, such as application/json
    #[arg(long, env = "RINGWISE_COMPRESS_EXCEPT", value_name = "TYPE", value_delimiter = ',')]
    compress_except: Vec<String>,
    /// Maximum size of a request body, such as 50mb; 0 for no limit. A larger body gets status 413 [default: no limit]
    #[arg(long, env = "RINGWISE_BODY_MAX", value_name = "BYTES", value_parser = values::size)]
    body_max: Option<usize>,
    /// Receive a request's body before the request occupies a replica [default: on with --body-max or FastCGI, otherwise only for
    /// bodies without a length]
    #[arg(long, env = "RINGWISE_REQUEST_BUFFERING", value_name = "on|off", hide_possible_values = true, value_parser = BoolishValueParser::new())]
    request_buffering: Option<bool>,
    /// Buffer the response for a slow client, so that it occupies no replica. The header X-Accel-Buffering overrides this [default: on]
    #[arg(long, env = "RINGWISE_RESPONSE_BUFFERING", value_name = "on|off", hide_possible_values = true, value_parser = BoolishValueParser::new())]
    response_buffering: Option<bool>,
    /// Add the prefix that strip-path removes to a replica's redirects to bare paths, and redirect every request for the prefix to its final
    /// slash [default: only for the replica's own address, and for browsers]
    #[arg(long, env = "RINGWISE_REWRITE_REDIRECTS", value_name = "on|off", hide_possible_values = true, value_parser = BoolishValueParser::new())]
    rewrite_redirects: Option<bool>,
    /// Give each request an ID, in the header X-Request-Id of the request and the response, and in the access log
    #[arg(long, env = "RINGWISE_REQUEST_ID", value_parser = BoolishValueParser::new())]
    request_id: bool,
    /// Addresses or networks of the only clients that are admitted, or `all`. Other clients get status 403
    #[arg(long, env = "RINGWISE_ALLOW", value_name = "CIDR", value_delimiter = ',', value_parser = clients)]
    pub(super) allow: Vec<Clients>,
    /// Addresses or networks of clients that get status 403, or `all`
    #[arg(long, env = "RINGWISE_DENY", value_name = "CIDR", value_delimiter = ',', value_parser = clients)]
    deny: Vec<Clients>,
    /// The networks of `allow` and `deny` after [`Self::share_lists`].
    #[arg(skip)]
    shared_lists: [Arc<[Network]>; 2],
    /// File with the names and passwords that clients need, as `htpasswd` writes it
    #[arg(long, env = "RINGWISE_BASIC_AUTH_FILE", value_name = "FILE")]
    basic_auth_file: Option<String>,
    /// URL of a service that must approve each request, such as Authelia or oauth2-proxy
    #[arg(long, env = "RINGWISE_FORWARD_AUTH", value_name = "URL", value_parser = or_empty(service_url))]
    forward_auth: Option<OrEmpty<Box<str>>>,
    /// Headers that are copied from that service's approval to the request, such as Remote-User. Clients cannot set them
    #[arg(long, env = "RINGWISE_FORWARD_AUTH_HEADERS", value_name = "NAME", value_delimiter = ',', value_parser = or_empty(identity_header))]
    forward_auth_headers: Vec<OrEmpty<Box<str>>>,
    /// Directory of the scripts as FastCGI replicas see it [default: --files]
    #[arg(long, env = "RINGWISE_FASTCGI_ROOT", value_name = "DIR")]
    fastcgi_root: Option<String>,
    /// Additional FastCGI parameter. Repeatable
    #[arg(long, env = "RINGWISE_FASTCGI_PARAM", value_name = "NAME=VALUE", value_parser = or_empty(parameter))]
    pub(super) fastcgi_param: Vec<OrEmpty<(Box<str>, Box<str>)>>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Fallback {
    None,
    Replicas,
    File(files::Fallback),
}

impl Fallback {
    fn file(&self) -> Option<&files::Fallback> {
        if let Self::File(file) = self { Some(file) } else { None }
    }
}

/// The networks for one entry of an address list.
#[derive(Clone)]
pub(super) struct Clients(Vec<Network>);

/// The replicas to which requests can go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replicas {
    None,
    Http,
    FastCgi,
}

impl HandlingOptions {
    pub(super) fn directory(&self) -> Option<&str> {
        self.files.as_deref().filter(|path| !path.is_empty())
    }

    pub(super) fn search_versions(&mut self, replica_directory: Option<&Path>) -> Result<(), &'static str> {
        let release = replica_directory.and_then(|path| absolute("", path.to_str()?).ok());
        let files = self.directory().and_then(|path| absolute("", path).ok());
        self.release = release.filter(|release| files.is_some_and(|files| files.starts_with(release)));
        self.release.as_ref().map(drop).ok_or(
            "search-versions needs `files` whose path begins with the application's `replica-directory`",
        )
    }

    pub(super) fn has_tls_service(&self) -> bool {
        self.forward_auth.iter().flatten().any(|url| url.starts_with("https:"))
    }

    pub(super) fn has_empty_allow_list(&self) -> bool {
        self.allow.iter().all(|clients| clients.0.is_empty())
    }

    /// Whether `deny` has `all`. The lists must be shared first.
    pub(super) fn denies_all(&self) -> bool {
        let [_, deny] = &self.shared_lists;
        everyone().all(|network| deny.contains(&network))
    }

    /// Moves the entries of `allow` and `deny` into lists that all copies of these options share. An empty list replaces an inherited
    /// one only if `is_set` returns true for its key.
    pub(super) fn share_lists(&mut self, is_set: impl Fn(&str) -> bool) {
        let lists = [("allow", &mut self.allow), ("deny", &mut self.deny)];
        for ((key, entries), shared) in lists.into_iter().zip(&mut self.shared_lists) {
            if is_set(key) || !entries.is_empty() {
                *shared = std::mem::take(entries).into_iter().flat_map(|clients| clients.0).collect();
            }
        }
    }

    /// Returns the handling. `has_own_files` is true for a route that names its own directory, whose files do not fall back to the replicas
    /// by default, and never run as scripts.
    pub(super) fn load(&self, replicas: Replicas, has_own_files: bool) -> Result<Handling, ExitError> {
        let is_fastcgi = replicas == Replicas::FastCgi;
        let fallback = match replicas {
            _ if !self.fallback.is_empty() => self.fallback.clone(),
            Replicas::Http if !has_own_files => vec![Fallback::Replicas],
            Replicas::FastCgi if !has_own_files => fallback(FRONT_CONTROLLER).into_iter().collect(),
            _ => Vec::new(),
        };
        if fallback.iter().rev().skip(1).any(|earlier| earlier.file().is_none()) {
            return Err(ExitError::misuse("--fallback: `replicas` or `none` must be the last entry"));
        }
        if fallback.contains(&Fallback::Replicas) && replicas != Replicas::Http {
            return Err(ExitError::misuse(
                "--fallback replicas needs HTTP replicas; with FastCGI, name a script such as /index.php",
            ));
        }
        let runs_scripts = is_fastcgi && !has_own_files;
        Ok(Handling {
            access: self.access()?,
            files: self
                .directory()
                .map(|path| self.files(path, &fallback, runs_scripts))
                .transpose()?
                .map(Arc::new),
            fastcgi: is_fastcgi.then(|| self.fastcgi(&fallback)).transpose()?,
            lacks_replicas: replicas == Replicas::None,
            compresses: self.compress,
            uncompressed_types: self.compress_except.iter().map(|media| media.trim().into()).collect(),
            body_max: self.body_max.filter(|bytes| *bytes > 0).map(|bytes| bytes as u64),
            request_buffering: match self.request_buffering {
                Some(false) => RequestBuffering::Never,
                None if self.body_max.is_none() && !is_fastcgi => RequestBuffering::WithoutLength,
                Some(true) | None => RequestBuffering::Always,
            },
            streams_responses: self.response_buffering == Some(false),
            rewrites_redirects: self.rewrite_redirects,
            adds_request_id: self.request_id,
            ..Handling::default()
        })
    }

    fn files(&self, path: &str, fallback: &[Fallback], runs_scripts: bool) -> Result<Files, ExitError> {
        let mut directory = Directory::new(absolute("--files", path)?);
        if !self.index.is_empty() {
            directory.index = given(&self.index);
        } else if runs_scripts {
            directory.index.insert(0, FRONT_CONTROLLER[1..].into());
        }
        directory.fallbacks = fallback.iter().filter_map(Fallback::file).cloned().collect();
        let targets = self.link_targets.iter().filter(|path| !path.is_empty());
        directory.link_targets =
            targets.map(|path| absolute("--link-targets", path)).collect::<Result<_, _>>()?;
        directory.release.clone_from(&self.release);
        directory.shows_hidden = self.dotfiles;
        Ok(Files {
            directory: directory.into(),
            falls_back_to_replicas: fallback.contains(&Fallback::Replicas),
            runs_scripts,
            headers: given(&self.file_header),
        })
    }

    fn fastcgi(&self, fallback: &[Fallback]) -> Result<Arc<FastCgi>, ExitError> {
        let root = self.fastcgi_root.as_deref().filter(|root| !root.is_empty());
        if root.or(self.directory()).is_none() {
            return Err(ExitError::misuse(
                "--replica-protocol fastcgi needs the directory of the scripts: set --files or --fastcgi-root",
            ));
        }
        let needs_lookup = fallback.len() > 1
            || fallback.iter().filter_map(Fallback::file).any(|file| file.fixed().is_none());
        if needs_lookup && self.directory().is_none() {
            return Err(ExitError::misuse("--fallback with a list or with {path} needs --files"));
        }
        Ok(Arc::new(FastCgi {
            root: root.map(|root| root.trim_end_matches('/').into()),
            front_controller: fallback.last().and_then(|last| last.file()?.fixed()).map(Into::into),
            parameters: given(&self.fastcgi_param),
        }))
    }

    fn access(&self) -> Result<Access, ExitError> {
        fn rule<T>(value: Option<T>) -> AccessRule<T> {
            value.map_or(AccessRule::Off, AccessRule::On)
        }
        assert!(self.allow.is_empty() && self.deny.is_empty(), "the lists must be shared first");
        let [allow, deny] = self.shared_lists.clone().map(|list| rule((!list.is_empty()).then_some(list)));
        let passwords = self.basic_auth_file.as_deref().filter(|file| !file.is_empty());
        let service = |url| Arc::new(ForwardAuth { url, headers: given(&self.forward_auth_headers) });
        Ok(Access {
            allow,
            deny,
            passwords: rule(
                passwords.map(|file| absolute("--basic-auth-file", file)).transpose()?.map(Into::into),
            ),
            forward_auth: rule(self.forward_auth.clone().flatten().map(service)),
            internal: AccessRule::Off,
        })
    }
}

/// Symbolic links are kept, so that switching one takes effect at once.
fn absolute(option: &str, path: &str) -> Result<PathBuf, ExitError> {
    let whole = std::path::absolute(path).map(|path| path.iter().collect());
    whole.map_err(|error| ExitError::misuse(format!("{option} {path}: {error}")))
}

fn index_name(text: &str) -> Result<Box<str>, String> {
    let is_name = !text.contains(['/', '\0']) && !matches!(text, "" | "." | "..");
    is_name.then(|| text.into()).ok_or_else(|| "write the name of a file, such as index.html".into())
}

fn fallback(text: &str) -> Result<Fallback, String> {
    match text {
        "" | "none" => Ok(Fallback::None),
        "replicas" => Ok(Fallback::Replicas),
        // These are habits from nginx's `try_files`.
        "=404" => Err("write `none` for status 404".into()),
        "$uri" | "$uri/" | "{path}/" => Err("omit this entry: the path and its index are always tried first".into()),
        path if path.split('$').skip(1).any(|rest| rest.starts_with(char::is_numeric)) => Err("a fallback has no groups: use `rewrite`, whose result is the {path} here".into()),
        path if path.contains('?') => Err("omit the query: a script always gets that of the request".into()),
        list if list.contains("{path}") && [" /", " {", " ="].iter().any(|gap| list.contains(gap)) => {
            Err(r#"write several entries as a list, such as ["{path}.html", "/index.html"]"#.into())
        }
        path => files::Fallback::parse(path).map(Fallback::File).ok_or_else(|| {
            "write `replicas`, `none`, or the path of a file in the directory, such as /index.html or {path}.html".into()
        }),
    }
}

fn everyone() -> impl Iterator<Item = Network> {
    [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
        .into_iter()
        .filter_map(|ip| Network::new(ip, 0))
}

fn clients(text: &str) -> Result<Clients, String> {
    Ok(Clients(match text.trim() {
        "" => Vec::new(),
        "all" => everyone().collect(),
        other => vec![network(other)?],
    }))
}

fn service_url(text: &str) -> Result<Box<str>, String> {
    let request = ClientRequest::get(text);
    let is_valid = request.to_bytes().is_ok() && request.address().is_some();
    is_valid
        .then(|| text.into())
        .ok_or_else(|| "write a URL such as http://127.0.0.1:9091/api/authz/forward-auth".into())
}

/// Accepts the headers that a header rule may remove, which excludes `Host` and those for the framing.
fn identity_header(text: &str) -> Result<Box<str>, String> {
    format!("-{text}").parse::<HeaderRule>()?;
    header_name(text)
}

fn parameter(text: &str) -> Result<(Box<str>, Box<str>), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.trim().is_empty());
    pair.map(|(name, value)| (name.trim().into(), value.trim().into()))
        .ok_or_else(|| "write NAME=VALUE".into())
}
