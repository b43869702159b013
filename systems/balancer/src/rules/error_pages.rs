//! The HTML pages that browsers get for the balancer's own errors.

use super::Rules;
use std::ops::RangeInclusive;
use wire::http::{reason, tokens};

const BUILT_IN: &str = include_str!("error_page.html");

/// A replacement for the built-in error page.
#[derive(Clone, Debug)]
pub struct ErrorPage {
    statuses: RangeInclusive<u16>,
    html: Box<str>,
}

impl ErrorPage {
    /// Creates a page. In `html`, the placeholders `{{status}}`, `{{reason}}`, `{{advice}}` and `{{message}}` are replaced
    /// with escaped text.
    #[must_use]
    pub fn new(statuses: RangeInclusive<u16>, html: Box<str>) -> Self {
        Self { statuses, html }
    }
}

impl Rules {
    /// Renders the page for an error.
    pub(crate) fn error_page(&self, status: u16, message: &str) -> String {
        let maintenance = self.maintenance.as_ref().filter(|_| status == 503);
        let matching = self.error_pages.iter().filter(|page| page.statuses.contains(&status));
        let own = matching.min_by_key(|page| page.statuses.len()).map(|page| &*page.html);
        let html = maintenance.and_then(|mode| mode.page.as_deref()).or(own).unwrap_or(BUILT_IN);
        let advice = match status {
            _ if maintenance.is_some() => "We are working on this site. Please come back later.",
            404 => "There is no site at this address. Please check its spelling.",
            429 => "You have sent too many requests. Please wait a moment and try again.",
            431 => "Your browser sent too much data. Clearing your cookies for this site may help.",
            500.. => "The site cannot respond at the moment. Please try again shortly.",
            _ => "The request could not be processed.",
        };
        // The message is inserted last, so that any placeholders within the message are not expanded.
        html.replace("{{status}}", &status.to_string())
            .replace("{{reason}}", reason(status))
            .replace("{{advice}}", advice)
            .replace("{{message}}", &html_escape::encode_quoted_attribute(message))
    }
}

/// Whether an `Accept` header ranks HTML above JSON. Wildcards do not count, because curl and `fetch` send `*/*`.
pub(crate) fn prefers_html(accept: &[u8]) -> bool {
    quality(accept, b"text/html")
        .is_some_and(|html| html > quality(accept, b"application/json").unwrap_or(0.0))
}

fn quality(accept: &[u8], media_type: &[u8]) -> Option<f32> {
    tokens(accept).find_map(|range| {
        let mut parts = range.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        if !parts.next()?.eq_ignore_ascii_case(media_type) {
            return None;
        }
        let weight = parts.find(|part| matches!(part, [b'q' | b'Q', b'=', ..]));
        weight.map_or(Some(1.0), |part| str::from_utf8(&part[2..]).ok()?.parse().ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_placeholders_in_a_message_stay_text() {
        let page = Rules::default().error_page(502, "<b a='\"'>&{{status}}");
        assert!(page.contains("Error 502: &lt;b a=&#x27;&quot;&#x27;&gt;&amp;{{status}}"), "{page}");
    }
}
