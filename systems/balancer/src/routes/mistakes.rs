//! Recognizes conditions that are valid, but almost certainly match fewer requests than their author expects.

use super::Matcher;
use regex::bytes::{Regex, RegexBuilder};
use std::sync::LazyLock;

/// Each table has a regular expression for the text of a condition, and the advice.
const PATHS: [(&str, &str); 4] = [
    (r"[,;|]|[\s:]=?/", r#"is one path; write several as a list, such as ["/a", "/b"]"#),
    (
        r"\s$|/\s|[[:cntrl:]]|\xC2\xA0|\xE2\x80[\x80-\x8F]|\xEF\xBB\xBF",
        "has a stray space or an invisible character",
    ),
    (r#"[\\"\[<]|[$'.]$|/[:(]|\.\+"#, "is matched literally; use `pattern` for anything but a prefix"),
    (r" [a-z]", "is one path; write several as a list, or a space within a name as %20"),
];
const PATTERNS: [(&str, &str); 8] = [
    (r"^\s|\s$|\s\||\|\s", "needs a space in the path; remove the space"),
    (
        r"^(\^?~\*?|=)[\s^/]|^/\^|\$[/#~]i?$|^/\\\..*/i$|^['\x22#]",
        "has a modifier or delimiters; write only the expression",
    ),
    (r"[,;\s][/^]|\$[,;\s]|,\s*\\\.|\(\w+,", "is one expression; separate alternatives with |"),
    (r"(^|[(|)])\^\(?(\w|\\\.)", "cannot match, because every path begins with a slash"),
    (r"\\\\[.dw]|[[:cntrl:]]", r"has a wrong escape; write it in single quotes, as in '\.php$'"),
    (r"\w/\*(\\?\.\w|/|\$)", "is a regular expression, in which any text is written as .*"),
    (r"://|\\\?\w", "sees only the path, without the host and the query"),
    (r"%[[:xdigit:]]{2}", "sees the decoded path; write the character itself"),
];
/// The methods of HTTP, WebDAV and its extensions, caches and IIS.
const METHODS: &str = "ACL BAN BIND CHECKIN CHECKOUT CONNECT COPY DEBUG DELETE GET HEAD LINK LOCK MERGE MKACTIVITY MKCALENDAR MKCOL MOVE \
                       OPTIONS PATCH POST PROPFIND PROPPATCH PURGE PUT QUERY REBIND REPORT SEARCH TRACE TRACK UNBIND UNLINK UNLOCK";

type Signs = Vec<(Regex, &'static str)>;

fn compile(table: &[(&str, &'static str)]) -> Signs {
    let build = |sign| RegexBuilder::new(sign).unicode(false).build().expect("the expression is valid");
    table.iter().map(|(sign, advice)| (build(sign), *advice)).collect()
}

impl Matcher {
    /// Returns the key and a description of each probable mistake.
    #[must_use]
    pub fn mistakes(&self) -> Vec<(&'static str, String)> {
        static OF_PATHS: LazyLock<Signs> = LazyLock::new(|| compile(&PATHS));
        static OF_PATTERNS: LazyLock<Signs> = LazyLock::new(|| compile(&PATTERNS));
        let check = |key: &'static str, text: &str, signs: &Signs| {
            let (_, advice) = signs.iter().find(|(sign, _)| sign.is_match(text.as_bytes()))?;
            Some((key, format!("the {key} {text:?} {advice}")))
        };
        let paths = self.paths.iter().filter_map(|path| check("path", path.text(), &OF_PATHS));
        let pattern =
            self.pattern.as_ref().and_then(|pattern| check("pattern", pattern.text(), &OF_PATTERNS));
        let unknown =
            self.methods.iter().filter(|method| !METHODS.split(' ').any(|known| *known == ***method));
        let methods = unknown.map(|method| {
            ("method", format!("the method {method} is unknown; omit the key to match all methods"))
        });
        paths.chain(pattern).chain(methods).collect()
    }

    /// Whether the pattern is anchored to a literal text that no path below `prefix` begins with.
    #[must_use]
    pub fn excludes(&self, prefix: &[u8]) -> bool {
        let anchored = self.pattern.as_ref().and_then(|pattern| pattern.text().strip_prefix("^/"));
        anchored.filter(|text| !text.contains(['|', '?'])).is_some_and(|text| {
            text.bytes()
                .take_while(u8::is_ascii_alphanumeric)
                .zip(prefix.iter().skip(1))
                .any(|(own, other)| own != *other)
        })
    }
}
