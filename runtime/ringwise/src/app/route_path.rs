//! Checks the path patterns of routes. Without these checks, the only sign of a mistake in a pattern would be requests that get status 404.

use web::PARAMETERS_MAX;

#[derive(PartialEq)]
enum Segment<'a> {
    Literal(&'a str),
    Parameter,
    Rest,
}

fn segments(path: &str) -> impl DoubleEndedIterator<Item = Segment<'_>> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c));
    path.split('/').map(move |text| match text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        Some(name) if is_name(name) => Segment::Parameter,
        Some(name) if name.strip_suffix("..").is_some_and(is_name) => Segment::Rest,
        _ => Segment::Literal(text),
    })
}

pub(super) fn check(path: &str) -> Result<(), String> {
    let is_misspelled = |text: &str| text.contains(['{', '}']) || text.starts_with([':', '*', '<']);
    if !path.starts_with('/') {
        Err("it must begin with a slash".into())
    } else if segments(path).any(|segment| matches!(segment, Segment::Literal(text) if is_misspelled(text))) {
        Err("write {name} for a whole segment, or {name..} for the rest of the path".into())
    } else if segments(path).rev().skip(1).any(|segment| segment == Segment::Rest) {
        Err("{name..} must be the last segment".into())
    } else if path.matches('{').count() > PARAMETERS_MAX {
        Err(format!("it has more than {PARAMETERS_MAX} parameters"))
    } else {
        Ok(())
    }
}

/// Returns whether `earlier` matches every path that `later` matches.
pub(super) fn hides(earlier: &str, later: &str) -> bool {
    let mut later = segments(later);
    for segment in segments(earlier) {
        match (segment, later.next()) {
            (one, Some(other)) if one == other => {}
            (_, None | Some(Segment::Literal(""))) => return false,
            (Segment::Rest, _) => return true,
            (Segment::Parameter, Some(Segment::Literal(_))) => {}
            _ => return false,
        }
    }
    later.next().is_none()
}
