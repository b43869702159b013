//! Errors in the fields of a request. They use the format of FastAPI and pydantic, which clients already understand.

use super::ValidationError;
use crate::data::DataId;
use crate::uuid::Uuid;
use core::ops::Bound;
use serde_json::{Value, json};

/// Once a request has this many errors, further invalid items of its lists are not reported.
const ERRORS_MAX: usize = 10_000;

/// Parses the body as generic JSON.
pub(super) fn json(body: &[u8]) -> Result<Value, ValidationError> {
    let mut errors = FieldErrors::default();
    if body.iter().all(u8::is_ascii_whitespace) {
        errors.missing(&["body"]);
        return Err(errors.finish());
    }
    serde_json::from_slice(body).map_err(|error| {
        let before: usize = body
            .split(|byte| *byte == b'\n')
            .take(error.line().saturating_sub(1))
            .map(|line| line.len() + 1)
            .sum();
        let position = (before + error.column().saturating_sub(1)).min(body.len());
        let sentence = error.to_string();
        let (words, _) = sentence.rsplit_once(" at line ").unwrap_or((&sentence, ""));
        errors.0.push(json!({
            "loc": ["body", position],
            "msg": format!("{words}: line {} column {} (char {position})", error.line(), error.column()),
            "type": "value_error.jsondecode",
            "ctx": {"msg": words, "pos": position, "lineno": error.line(), "colno": error.column()},
        }));
        errors.finish()
    })
}

#[derive(Default)]
pub(super) struct FieldErrors(Vec<Value>);

pub(super) type Fields = serde_json::Map<String, Value>;

impl FieldErrors {
    /// Returns a `ValidationError` with a single error.
    pub(super) fn one(place: &[&str], message: &str, kind: &str) -> ValidationError {
        let mut errors = Self::default();
        errors.add(place, message, kind);
        errors.finish()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn finish(self) -> ValidationError {
        ValidationError(json!({"detail": self.0}).to_string())
    }

    /// Adds an error at the location `place`. A part of `place` that is a list index is written as a JSON number.
    pub(super) fn add(&mut self, place: &[&str], message: &str, kind: &str) {
        let place: Vec<Value> = place
            .iter()
            .map(|part| part.parse::<u64>().map_or_else(|_| Value::from(*part), Value::from))
            .collect();
        self.0.push(json!({"loc": place, "msg": message, "type": kind}));
    }

    pub(super) fn missing(&mut self, place: &[&str]) {
        self.add(place, "field required", "value_error.missing");
    }

    pub(super) fn fields<'v>(&mut self, value: &'v Value, place: &[&str]) -> Option<&'v Fields> {
        if value.is_null() && place.len() == 1 {
            self.missing(place);
        } else if !value.is_object() {
            self.add(place, "value is not a valid dict", "type_error.dict");
        }
        value.as_object()
    }

    /// Reads a required field with `read`, and records an error if it is missing or invalid.
    fn field<'v, T>(
        &mut self,
        fields: &'v Fields,
        place: &[&str],
        read: impl Fn(&'v Value) -> Option<T>,
        (message, kind): (&str, &str),
    ) -> Option<T> {
        match fields.get(*place.last()?) {
            None => self.missing(place),
            Some(Value::Null) => {
                self.add(place, "none is not an allowed value", "type_error.none.not_allowed");
            }
            Some(value) => {
                return read(value).or_else(|| {
                    self.add(place, message, kind);
                    None
                });
            }
        }
        None
    }

    pub(super) fn text<'v>(&mut self, fields: &'v Fields, place: &[&str]) -> Option<&'v str> {
        self.field(fields, place, Value::as_str, ("str type expected", "type_error.str"))
    }

    pub(super) fn optional_text<'v>(&mut self, fields: &'v Fields, place: &[&str]) -> Option<&'v str> {
        match fields.get(*place.last()?) {
            None | Some(Value::Null) => None,
            Some(_) => self.text(fields, place),
        }
    }

    pub(super) fn uuid(&mut self, fields: &Fields, place: &[&str]) -> Option<Uuid> {
        let read = |value: &Value| value.as_str().and_then(Uuid::parse);
        self.field(fields, place, read, ("value is not a valid uuid", "type_error.uuid"))
    }

    /// Reads an optional number, and checks its bounds.
    pub(super) fn number(
        &mut self,
        fields: &Fields,
        place: &[&str],
        (least, most): (Bound<f64>, f64),
    ) -> Option<f64> {
        let value = fields.get(*place.last()?).filter(|value| !value.is_null())?;
        let (message, kind) = match (value.as_f64(), least) {
            (None, _) => ("value is not a valid float".to_owned(), "type_error.float"),
            (Some(number), Bound::Excluded(least)) if number <= least => {
                (format!("ensure this value is greater than {least}"), "value_error.number.not_gt")
            }
            (Some(number), Bound::Included(least)) if number < least => (
                format!("ensure this value is greater than or equal to {least}"),
                "value_error.number.not_ge",
            ),
            (Some(number), _) if number > most => {
                (format!("ensure this value is less than or equal to {most}"), "value_error.number.not_le")
            }
            (Some(number), _) => return Some(number),
        };
        self.add(place, &message, kind);
        None
    }

    /// Reads an optional integer, and checks its bounds.
    pub(super) fn integer(
        &mut self,
        fields: &Fields,
        place: &[&str],
        (least, most): (i64, i64),
    ) -> Option<i64> {
        let value = fields.get(*place.last()?).filter(|value| !value.is_null())?;
        if value.as_f64().is_none_or(|number| number.fract() != 0.0) {
            self.add(place, "value is not a valid integer", "type_error.integer");
            return None;
        }
        let bounds = (Bound::Included(least as f64), most as f64);
        self.number(fields, place, bounds).map(|number| number as i64)
    }

    /// Reads a required list of at most `items_max` items. On failure, records an error and returns an empty list.
    pub(super) fn list<'v>(&mut self, fields: &'v Fields, place: &[&str], items_max: usize) -> &'v [Value] {
        let expected = ("value is not a valid list", "type_error.list");
        let Some(list) = self.field(fields, place, Value::as_array, expected) else { return &[] };
        if list.len() <= items_max {
            return list;
        }
        let sentence = format!("ensure this value has at most {items_max} items");
        self.add(place, &sentence, "value_error.list.max_items");
        &[]
    }

    /// Reads a required list of at most `items_max` SHA-256 hashes.
    pub(super) fn hashes(&mut self, fields: &Fields, place: &[&str], items_max: usize) -> Vec<DataId> {
        self.items(
            fields,
            place,
            items_max,
            DataId::parse,
            ("value is not a SHA-256 in hexadecimal", "value_error.sha256"),
        )
    }

    /// Reads a required list of at most `items_max` IDs.
    pub(super) fn uuids(&mut self, fields: &Fields, place: &[&str], items_max: usize) -> Vec<Uuid> {
        self.items(fields, place, items_max, Uuid::parse, ("value is not a valid uuid", "type_error.uuid"))
    }

    fn items<T>(
        &mut self,
        fields: &Fields,
        place: &[&str],
        items_max: usize,
        parse: fn(&str) -> Option<T>,
        (message, kind): (&str, &str),
    ) -> Vec<T> {
        let mut found = Vec::new();
        for (at, value) in self.list(fields, place, items_max).iter().enumerate() {
            match value.as_str().and_then(parse) {
                Some(id) => found.push(id),
                None if self.len() >= ERRORS_MAX => break,
                None => {
                    let at = at.to_string();
                    let place: Vec<&str> = place.iter().copied().chain([&*at]).collect();
                    self.add(&place, message, kind);
                }
            }
        }
        found
    }
}
