//! The options for an application's rules: the affinity cookie, redirects, headers, rate limits, maintenance and error pages. An
//! empty string unsets an option, so that an application's section can turn off a rule that it would inherit from the top level.

use super::option_values::{delay, network};
use balancer::{
    AffinityCookie, ErrorPage, HeaderRule, Maintenance, RateLimit, Redirect, RedirectList, Rules, SameSite,
    SharedRules,
};
use clap::Args;
use cli::options::values::one_of;
use cli::process::logs::{self, Level};
use reactor::ExitError;
use std::mem::take;
use std::num::NonZeroU32;
use std::time::Duration;
use web::Network;
use web::files::links::{self, Purpose};

/// The maximum size of a page's file, in KiB. Each response holds a copy of the page.
const PAGE_KIB_MAX: u64 = 256;

const SAME_SITE: &[(&str, &str, SameSite)] =
    &[("lax", "", SameSite::Lax), ("strict", "", SameSite::Strict), ("none", "", SameSite::None)];

/// A value that may be empty. The alias hides the `Option` from clap. If clap saw it, clap would use `None` to mean that the
/// option was omitted, and the parser could not return `None` for an empty string.
pub(super) type OrEmpty<T> = Option<T>;

#[derive(Args, Clone)]
pub(super) struct RuleOptions {
    /// Name of the cookie for --key cookie. For a named application, a hyphen and the application's name are appended
    #[arg(long, env = "RINGWISE_COOKIE_PREFIX", default_value = "ringwise", value_name = "NAME")]
    cookie_prefix: String,
    /// SameSite attribute of the cookie for --key cookie. Use none if pages of other sites call the application over HTTPS
    #[arg(long, env = "RINGWISE_COOKIE_SAME_SITE", default_value = "lax", value_parser = one_of(SAME_SITE))]
    cookie_same_site: SameSite,
    /// Redirect a host or a path prefix, keeping the rest of the path and the query: `www.example.com example.com`, or
    /// `/old /new 302`. A rule with only a target redirects all requests. The default status is 308. Repeatable
    #[arg(long, env = "RINGWISE_REDIRECT", value_name = "RULE", value_parser = or_empty(str::parse::<Redirect>))]
    redirect: Vec<OrEmpty<Redirect>>,
    /// Set (`Name: value`), add (`+Name: value`), remove (`-Name`) or edit (`~Name: old -> new`) a header of requests. Variables such as
    /// {client-ip} are substituted. Repeatable
    #[arg(long, env = "RINGWISE_REQUEST_HEADER", value_name = "RULE", allow_hyphen_values = true,
          value_parser = or_empty(str::parse::<HeaderRule>))]
    request_header: Vec<OrEmpty<HeaderRule>>,
    /// Like --request-header, but for responses. Repeatable
    #[arg(long, env = "RINGWISE_RESPONSE_HEADER", value_name = "RULE", allow_hyphen_values = true,
          value_parser = or_empty(str::parse::<HeaderRule>))]
    response_header: Vec<OrEmpty<HeaderRule>>,
    /// Average rate of requests that one client address may send, such as 10/s, 100/m or 20/5m. Further requests get
    /// status 429. Limits with the same rate and zone, as in "10/m zone=login", share one count
    #[arg(long, env = "RINGWISE_RATE_LIMIT", default_value = "off", value_name = "COUNT/PERIOD", value_parser = rate)]
    rate_limit: OrEmpty<RateLimit>,
    /// Number of requests that a client may send at once [default: the count in --rate-limit]
    #[arg(long, env = "RINGWISE_RATE_LIMIT_BURST", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    rate_limit_burst: Option<u32>,
    /// Addresses or networks of clients to which --rate-limit does not apply
    #[arg(long, env = "RINGWISE_RATE_LIMIT_EXEMPT", value_name = "CIDR", value_delimiter = ',', value_parser = or_empty(network))]
    rate_limit_exempt: Vec<OrEmpty<Network>>,
    /// Answer requests with status 503, while the replicas keep running
    #[arg(long, env = "RINGWISE_MAINTENANCE", value_parser = clap::builder::BoolishValueParser::new())]
    maintenance: bool,
    /// Addresses or networks of clients that still reach the application during --maintenance
    #[arg(long, env = "RINGWISE_MAINTENANCE_ALLOW", value_name = "CIDR", value_delimiter = ',', value_parser = or_empty(network))]
    maintenance_allow: Vec<OrEmpty<Network>>,
    /// HTML file that browsers get during --maintenance [default: the error page for status 503]
    #[arg(long, env = "RINGWISE_MAINTENANCE_PAGE", value_name = "FILE")]
    maintenance_page: Option<String>,
    /// Value of the Retry-After header during --maintenance
    #[arg(long, env = "RINGWISE_MAINTENANCE_RETRY_AFTER", default_value = "60s", value_parser = delay)]
    maintenance_retry_after: Duration,
    /// HTML file that browsers get for the balancer's own errors: for all of them (FILE), for a class (5xx=FILE), or for
    /// one status (502=FILE). Repeatable
    #[arg(long, env = "RINGWISE_ERROR_PAGE", value_name = "FILE")]
    error_page: Vec<String>,
    /// Send error pages to every client, as nginx does. Otherwise clients other than browsers get JSON
    #[arg(long, env = "RINGWISE_HTML_ERRORS", value_parser = clap::builder::BoolishValueParser::new())]
    html_errors: bool,
    /// The redirects and header rules after [`Self::share_lists`].
    #[arg(skip)]
    shared: SharedRules,
}

impl RuleOptions {
    pub(super) fn redirects(&self) -> &[Redirect] {
        self.shared.redirects.rules()
    }

    /// Moves the redirects and header rules into lists that all copies of these options share. They replace the inherited lists.
    pub(super) fn share_lists(&mut self, is_set: impl Fn(&str) -> bool) {
        self.share_redirects(is_set("redirect"));
        let shared = &mut self.shared;
        for (key, own, shared) in [
            ("request-header", &mut self.request_header, &mut shared.request_headers),
            ("response-header", &mut self.response_header, &mut shared.response_headers),
        ] {
            if is_set(key) || !own.is_empty() {
                *shared = take(own).into_iter().flatten().collect();
            }
        }
    }

    /// A route calls only this method, because its header rules follow those of its application instead of replacing them.
    pub(super) fn share_redirects(&mut self, is_set: bool) {
        if is_set || !self.redirect.is_empty() {
            self.shared.redirects = RedirectList::from(given(&take(&mut self.redirect))).into();
        }
    }

    /// Returns the values of the options for pages.
    pub(super) fn pages(&self) -> impl Iterator<Item = String> + use<> {
        self.error_page.clone().into_iter().chain(self.maintenance_page.clone())
    }

    /// Replaces each unreadable page that `may_drop` selects by the built-in page, with a warning.
    pub(super) fn drop_unreadable_pages(&mut self, may_drop: impl Fn(&str) -> bool) {
        let is_kept = |text: &str, error: Option<ExitError>| {
            let error = error.filter(|_| !text.is_empty() && may_drop(text));
            error
                .inspect(|error| {
                    logs::say(Level::Warn, &format!("{}; using the built-in page", error.sentence))
                })
                .is_none()
        };
        self.error_page.retain(|text| is_kept(text, error_page(text).err()));
        self.maintenance_page.take_if(|file| !is_kept(file, read_page("--maintenance-page", file).err()));
    }

    /// Returns the rules. Pages are read even if they are not in use, so that `balancer check` finds their errors.
    pub(super) fn load(&self, has_cookie: bool) -> Result<Rules, ExitError> {
        let cookie = AffinityCookie::new(&self.cookie_prefix, self.cookie_same_site).ok_or_else(|| {
            ExitError::misuse(format!("--cookie-prefix {:?} is not a valid cookie name", self.cookie_prefix))
        })?;
        let burst = self.rate_limit_burst.and_then(NonZeroU32::new);
        let page = self.maintenance_page.as_deref().filter(|file| !file.is_empty());
        let maintenance = Maintenance {
            allowed: given(&self.maintenance_allow),
            retry_after: self.maintenance_retry_after,
            page: page.map(|file| read_page("--maintenance-page", file)).transpose()?,
        };
        let error_pages = self.error_page.iter().filter(|text| !text.is_empty());
        Ok(Rules {
            cookie: has_cookie.then_some(cookie),
            shared: self.shared.clone(),
            redirects: given(&self.redirect),
            request_headers: given(&self.request_header),
            response_headers: given(&self.response_header),
            rate_limit: self.rate_limit.map(|limit| burst.map_or(limit, |burst| limit.with_burst(burst))),
            rate_limit_exempt: given(&self.rate_limit_exempt),
            maintenance: self.maintenance.then_some(maintenance),
            error_pages: error_pages.map(|text| error_page(text)).collect::<Result<_, _>>()?,
            sends_html_errors: self.html_errors,
        })
    }
}

pub(super) fn or_empty<T>(
    parse: fn(&str) -> Result<T, String>,
) -> impl Fn(&str) -> Result<OrEmpty<T>, String> + Clone {
    move |text| (!text.is_empty()).then(|| parse(text.trim())).transpose()
}

pub(super) fn given<T: Clone>(values: &[OrEmpty<T>]) -> Vec<T> {
    values.iter().flatten().cloned().collect()
}

/// Reads a rate such as `100/m`, `20/5m` or `10/m zone=login`.
fn rate(text: &str) -> Result<OrEmpty<RateLimit>, String> {
    if matches!(text, "" | "off" | "false") {
        return Ok(None);
    }
    let (rate, zone) =
        text.split_once(" zone=").map_or((text, None), |(rate, zone)| (rate, Some(zone.trim())));
    let parsed = rate.split_once('/').and_then(|(count, period)| {
        let period = period.trim();
        let implied_count = if period.starts_with(char::is_alphabetic) { "1" } else { "" };
        let period =
            wire::parse_duration(&format!("{implied_count}{period}")).filter(|span| !span.is_zero())?;
        Some(RateLimit::new(count.trim().parse().ok()?, period, zone))
    });
    parsed.map(Some).ok_or_else(|| "it must be off or a rate such as 10/s, 100/m, 1000/h or 20/5m".to_owned())
}

/// Reads the page for `FILE`, `5xx=FILE` or `502=FILE`.
fn error_page(text: &str) -> Result<ErrorPage, ExitError> {
    let (statuses, file) = match text.split_once('=').map(|(status, file)| (status.trim(), file.trim())) {
        Some(("4xx", file)) => (400..=499, file),
        Some(("5xx", file)) => (500..=599, file),
        Some((status, file)) if !status.contains('/') => match status.parse() {
            Ok(status @ 400..=599) => (status..=status, file),
            _ => {
                return Err(ExitError::misuse(format!(
                    "--error-page {text}: the status must be 4xx, 5xx or from 400 to 599"
                )));
            }
        },
        _ => (400..=599, text),
    };
    Ok(ErrorPage::new(statuses, read_page("--error-page", file)?))
}

fn read_page(option: &str, file: &str) -> Result<Box<str>, ExitError> {
    let read = || -> Result<String, Box<dyn std::error::Error>> {
        let metadata = std::fs::metadata(file)?;
        if !metadata.is_file() || metadata.len() > PAGE_KIB_MAX * 1024 {
            return Err(format!("a page must be a regular file of at most {PAGE_KIB_MAX} KiB").into());
        }
        let bytes = links::read(file.as_ref(), Purpose::Publish, PAGE_KIB_MAX)?;
        Ok(cli::text::decode_values(&bytes, undecoded_outside_comments)?)
    };
    read().map(Into::into).map_err(|why| ExitError::misuse(format!("{option} {file}: {why}")))
}

/// Returns the offset of the first undecodable bytes of a page that are not in an HTML comment.
fn undecoded_outside_comments(html: &str) -> Option<usize> {
    let mut parts = html.split("<!--");
    let first = parts.next();
    let after_comments = parts.filter_map(|part| Some(part.split_once("-->")?.1));
    first
        .into_iter()
        .chain(after_comments)
        .find_map(|text| Some(html.substr_range(text)?.start + text.find(cli::text::UNDECODED)?))
}
