//! The keys that exist only in the `[[app.NAME.route]]` tables of the configuration file.

use balancer::{HeaderCondition, PathCondition, Pattern, Template};
use clap::Args;
use clap::builder::BoolishValueParser;
use wire::http::check_field;

#[derive(Args, Clone)]
pub(super) struct RouteKeys {
    #[arg(long)]
    pub(super) path: Vec<PathCondition>,
    #[arg(long)]
    pub(super) pattern: Option<Pattern>,
    #[arg(long)]
    pub(super) raw_path: Option<Pattern>,
    #[arg(long)]
    pub(super) query: Option<Pattern>,
    #[arg(long, value_parser = ["http", "https"])]
    pub(super) scheme: Option<String>,
    #[arg(long, value_delimiter = ',', value_parser = method)]
    pub(super) method: Vec<Box<str>>,
    #[arg(long)]
    pub(super) header: Vec<HeaderCondition>,
    #[arg(long, value_parser = BoolishValueParser::new(), conflicts_with = "rewrite", requires = "path")]
    pub(super) strip_path: Option<bool>,
    #[arg(long)]
    pub(super) rewrite: Option<Template>,
    #[arg(long, conflicts_with_all = ["respond", "body", "location"])]
    pub(super) app: Option<String>,
    #[arg(long, value_parser = clap::value_parser!(u16).range(200..600))]
    pub(super) respond: Option<u16>,
    #[arg(long)]
    pub(super) body: Option<String>,
    #[arg(long, requires = "body", value_parser = media_type)]
    pub(super) content_type: Option<Box<str>>,
    #[arg(long)]
    pub(super) location: Option<Template>,
    #[arg(long, value_parser = BoolishValueParser::new())]
    pub(super) log: Option<bool>,
    #[arg(long, value_parser = BoolishValueParser::new())]
    pub(super) internal: Option<bool>,
    #[arg(long, value_parser = BoolishValueParser::new())]
    pub(super) search_versions: Option<bool>,
}

fn method(text: &str) -> Result<Box<str>, String> {
    check_field(text.trim().as_bytes(), b"").map_err(|_| "write a method such as GET")?;
    Ok(text.trim().to_ascii_uppercase().into())
}

fn media_type(text: &str) -> Result<Box<str>, String> {
    check_field(b"Content-Type", text.trim().as_bytes())
        .map(|()| text.trim().into())
        .map_err(|why| why.to_string())
}
