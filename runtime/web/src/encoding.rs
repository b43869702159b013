//! Content codings, and the choice among those that a client accepts (RFC 9110 section 12.5.3).

use wire::http::{Fields, tokens};

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Encoding {
    /// Zstandard.
    Zstd,
    /// Brotli.
    Brotli,
    /// gzip.
    Gzip,
}

impl Encoding {
    /// Returns the value of `Content-Encoding`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Brotli => "br",
            Self::Gzip => "gzip",
        }
    }

    pub(crate) const fn extension(self) -> &'static str {
        match self {
            Self::Zstd => ".zst",
            Self::Brotli => ".br",
            Self::Gzip => ".gz",
        }
    }
}

/// The encodings that a client accepts, best first.
#[derive(Clone, Copy, Debug, Default)]
pub struct Encodings([Option<Encoding>; 3]);

impl Encodings {
    /// Reads a request's `Accept-Encoding`. Among encodings of equal weight, the fastest comes first.
    #[must_use]
    pub fn of(fields: &Fields<'_>) -> Self {
        Self::parse(fields.get("accept-encoding").unwrap_or_default())
    }

    /// Reads the value of an `Accept-Encoding` header.
    #[must_use]
    pub fn parse(header: &[u8]) -> Self {
        if header.is_empty() {
            return Self::default();
        }
        let weight = |name: &str| {
            tokens(header).find_map(|entry| {
                let mut parts = entry.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
                parts.next().filter(|found| found.eq_ignore_ascii_case(name.as_bytes()))?;
                Some(match parts.next() {
                    Some([b'q' | b'Q', b'=', number @ ..]) => {
                        str::from_utf8(number).ok().and_then(|text| text.parse().ok()).unwrap_or(0.0)
                    }
                    _ => 1.0,
                })
            })
        };
        let identity: f32 = weight("identity").unwrap_or(0.0);
        let mut all = [Encoding::Zstd, Encoding::Brotli, Encoding::Gzip]
            .map(|encoding| (encoding, weight(encoding.name()).or_else(|| weight("*")).unwrap_or(0.0)));
        all.sort_by(|one, other| other.1.total_cmp(&one.1));
        Self(all.map(|(encoding, weight)| (weight > 0.0 && weight >= identity).then_some(encoding)))
    }

    /// Returns the encodings, best first.
    pub fn iter(self) -> impl Iterator<Item = Encoding> {
        self.0.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_ordered_by_weight_and_then_by_speed() {
        for (header, expected) in [
            ("", ""),
            ("deflate, identity", ""),
            ("gzip, deflate, br, zstd", "zstd br gzip"),
            ("br;q=0.5, GZIP", "gzip br"),
            ("*, zstd ; q=0", "br gzip"),
            ("gzip;q=0.5, identity", ""),
            ("gzip;q=nan, br;q=x", ""),
        ] {
            let names: Vec<_> = Encodings::parse(header.as_bytes()).iter().map(Encoding::name).collect();
            assert_eq!(names.join(" "), expected, "{header}");
        }
    }
}
