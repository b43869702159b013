//! Writes distances and positions with exactly the digits that Redis would print.

use crate::protocol::reply::Reply;
use crate::values::geohash::Position;
use core::fmt::NumBuffer;
use machine::Piece;
use smallvec::SmallVec;
use wire::resp::Version;

type Text = SmallVec<u8, 32>;

/// Writes a distance with four decimal places.
pub(super) fn write_distance(distance: f64, reply: &mut Reply<'_>) {
    reply.bulk(&fixed_point((distance * 1e4).round_ties_even() as u64, 4));
}

/// Writes a longitude and a latitude. They are doubles in RESP3.
pub(super) fn write_position(position: Position, reply: &mut Reply<'_>) {
    reply.array(2);
    for text in [position.longitude, position.latitude].map(degrees) {
        match reply.version() {
            Version::Two => reply.bulk(&text),
            Version::Three => {
                [&b","[..], &text, b"\r\n"].into_iter().for_each(|part| reply.raw(Piece::Bytes(part)))
            }
        }
    }
}

/// Formats a coordinate with 17 decimal places, without trailing zeros.
fn degrees(value: f64) -> Text {
    const PLACES: u32 = 17;
    // A coordinate is the midpoint between two edges of a geohash cell, and is always a multiple of 2^-62. Multiplying it by 2^62 therefore
    // gives an integer, and `scaled` has no rounding error.
    const FRACTION_BITS: u32 = 62;
    let scaled = (value.abs() * (1_u64 << FRACTION_BITS) as f64) as u128 * 10_u128.pow(PLACES);
    let is_odd = (scaled >> FRACTION_BITS) & 1;
    let rounded = (scaled + (1 << (FRACTION_BITS - 1)) - 1 + is_odd) >> FRACTION_BITS;
    let mut text = fixed_point(rounded as u64, PLACES);
    let zeros = text.iter().rev().take_while(|digit| **digit == b'0').count();
    text.truncate(text.len() - zeros - usize::from(zeros == PLACES as usize));
    if value < 0.0 {
        text.insert(0, b'-');
    }
    text
}

/// Formats `units` × 10^-`places`.
fn fixed_point(units: u64, places: u32) -> Text {
    let scale = 10_u64.pow(places);
    let mut digits = NumBuffer::new();
    let mut text = Text::from((units / scale).format_into(&mut digits).as_bytes());
    text.push(b'.');
    // Adding `scale` puts a 1 before the fraction, which preserves its leading zeros. The 1 itself is not copied.
    text.extend_from_slice_copy(&(scale + units % scale).format_into(&mut digits).as_bytes()[1..]);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinates_are_rounded_exactly() {
        let mut random = machine::Seed::new(1).stream("scores");
        let near_origin = (0..100).map(|offset| (3 << 50) + offset);
        let scores = (0..3000).map(|_| random.below(1 << 52)).chain(near_origin).chain([0, 3 << 52]);
        for position in scores.map(|score| Position::of_score(score as f64)) {
            for value in [position.longitude, position.latitude] {
                let expected = format!("{value:.17}");
                assert_eq!(
                    str::from_utf8(&degrees(value)),
                    Ok(expected.trim_end_matches('0').trim_end_matches('.'))
                );
            }
        }
    }
}
