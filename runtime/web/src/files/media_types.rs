//! The media types of files, and the types that are worth compressing.

use std::borrow::Cow;

fn lowercase(text: &[u8]) -> Cow<'_, [u8]> {
    if text.iter().any(u8::is_ascii_uppercase) { text.to_ascii_lowercase().into() } else { text.into() }
}

/// Returns the media type of a file name. An unknown type is `application/octet-stream`, which browsers never execute.
pub(super) fn of_name(name: &[u8]) -> &'static str {
    let extension = name.iter().rposition(|byte| *byte == b'.').map(|dot| &name[dot + 1..]);
    match extension.and_then(of_extension).unwrap_or("application/octet-stream") {
        "text/html" => "text/html; charset=utf-8",
        "text/css" => "text/css; charset=utf-8",
        "text/javascript" => "text/javascript; charset=utf-8",
        "text/plain" => "text/plain; charset=utf-8",
        "text/markdown" => "text/markdown; charset=utf-8",
        "text/csv" => "text/csv; charset=utf-8",
        "text/calendar" => "text/calendar; charset=utf-8",
        "text/vtt" => "text/vtt; charset=utf-8",
        other => other,
    }
}

/// Looks an extension up in `mime_guess`, except where that table has no type, an obsolete one, the type of another format, or one that
/// [may run scripts](may_run_scripts).
fn of_extension(extension: &[u8]) -> Option<&'static str> {
    Some(match &lowercase(extension)[..] {
        b"mjs" | b"cjs" => "text/javascript",
        b"asc" => "text/plain",
        b"map" => "application/json",
        b"yaml" | b"yml" => "application/yaml",
        b"tgz" => "application/gzip",
        b"zst" => "application/zstd",
        b"rpm" => "application/x-redhat-package-manager",
        b"m3u8" => "application/vnd.apple.mpegurl",
        b"woff" => "font/woff",
        b"otf" => "font/otf",
        b"m4a" => "audio/mp4",
        b"mid" | b"midi" => "audio/midi",
        b"m4v" => "video/mp4",
        b"ts" => "video/mp2t",
        b"html" | b"htm" => "text/html",
        b"xml" | b"xsl" => "application/xml",
        b"xhtml" => "application/xhtml+xml",
        b"atom" => "application/atom+xml",
        b"rss" => "application/rss+xml",
        b"mpd" => "application/dash+xml",
        b"svg" => "image/svg+xml",
        other => mime_guess::from_ext(str::from_utf8(other).ok()?)
            .first_raw()
            .filter(|media| !may_run_scripts(media))?,
    })
}

/// Browsers run the scripts in HTML and in any kind of XML. Only the usual extensions get those types, because a site that filters its
/// uploads does not know that `.hxt` or `.config` would be as dangerous.
fn may_run_scripts(media: &str) -> bool {
    media == "text/html" || media.ends_with("/xml") || media.ends_with("+xml")
}

/// Returns whether a `Content-Type` is worth compressing. An event stream is not, because it would hold a compressor for hours.
#[must_use]
pub fn is_compressible(content_type: &[u8]) -> bool {
    let media = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
    match &lowercase(media.trim_ascii())[..] {
        b"text/event-stream" => false,
        other if other.starts_with(b"application/grpc") => false,
        b"application/json"
        | b"application/x-ndjson"
        | b"application/javascript"
        | b"application/x-javascript"
        | b"application/xml"
        | b"application/yaml"
        | b"application/wasm"
        | b"font/ttf"
        | b"font/otf"
        | b"image/bmp"
        | b"image/x-icon"
        | b"image/vnd.microsoft.icon" => true,
        other => other.starts_with(b"text/") || other.ends_with(b"+json") || other.ends_with(b"+xml"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_selects_the_media_type() {
        for (name, expected) in [
            (&b"/INDEX.HTML"[..], "text/html; charset=utf-8"),
            (b"/app.min.js", "text/javascript; charset=utf-8"),
            (b"/app.MJS", "text/javascript; charset=utf-8"),
            (b"/app.js.map", "application/json"),
            (b"/notes.md", "text/markdown; charset=utf-8"),
            (b"/feed.xml", "application/xml"),
            (b"/code.wasm", "application/wasm"),
            (b"/font.woff", "font/woff"),
            (b"/\xff.svg", "image/svg+xml"),
            (b"/table.xls", "application/vnd.ms-excel"),
            (b"/package.rpm", "application/x-redhat-package-manager"),
            (b"/page.shtml", "application/octet-stream"),
            (b"/web.config", "application/octet-stream"),
            (b"/page.xht", "application/octet-stream"),
            (b"html", "application/octet-stream"),
            (b"/site.html/readme", "application/octet-stream"),
            (b"/name.", "application/octet-stream"),
            (b"/name.\xff", "application/octet-stream"),
        ] {
            assert_eq!(of_name(name), expected, "{}", name.escape_ascii());
        }
    }
}
