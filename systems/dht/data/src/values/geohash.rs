//! Positions on the earth, and their encoding as scores of a sorted set.
//!
//! A grid divides each axis into 2^26 cells. A score interleaves the bits of a cell's column and row numbers, so each cell of a coarser
//! grid is a range of scores. A search reads a cell that is about as large as the search area, and up to eight neighbours. The constants
//! and the order of the floating-point operations are those of Redis, because clients see every digit.

use core::f64::consts::PI;
use core::ops::Range;

/// A score has this many bits for each axis.
const STEP_MAX: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Half the width of the projection.
const MERCATOR_MAX_M: f64 = 20_037_726.37;
/// One degree in radians.
const DEGREE: f64 = PI / 180.0;

/// A position in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

impl Position {
    pub(crate) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// Returns the centre of a score's cell. ZADD can store any score, so the result is clamped to a valid position.
    pub(crate) fn of_score(score: f64) -> Self {
        let bits = match score {
            ..0.0 => (score as i64).cast_unsigned(),
            _ if score < u64::MAX as f64 => score as u64,
            _ => 0,
        };
        let cell = Cell { x: even_bits(bits >> 1), y: even_bits(bits), step: STEP_MAX };
        let middle = |range: Range<f64>, max: f64| ((range.start + range.end) / 2.0).clamp(-max, max);
        Self {
            longitude: middle(cell.longitudes(), LONGITUDE_MAX),
            latitude: middle(cell.latitudes(), LATITUDE_MAX),
        }
    }

    pub(crate) fn score(self) -> f64 {
        Cell::containing(self, STEP_MAX, LATITUDE_MAX).scores().start
    }

    /// Returns the standard geohash, whose grid extends to the poles. A score has too few bits to determine the last character, so that
    /// character is always `0`.
    pub(crate) fn geohash(self) -> [u8; 11] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = Cell::containing(self, STEP_MAX, 90.0).bits();
        core::array::from_fn(|index| {
            if index < 10 { ALPHABET[(bits >> (47 - 5 * index)) as usize % 32] } else { b'0' }
        })
    }

    /// Returns the great-circle distance in metres, by the haversine formula.
    pub(crate) fn distance(self, other: Self) -> f64 {
        let across = ((other.longitude * DEGREE - self.longitude * DEGREE) / 2.0).sin();
        if across == 0.0 {
            return self.meridian_distance(other);
        }
        let (from, to) = (self.latitude * DEGREE, other.latitude * DEGREE);
        let along = ((to - from) / 2.0).sin();
        2.0 * EARTH_RADIUS_M
            * (along * along + from.cos() * to.cos() * across * across).sqrt().min(1.0).asin()
    }

    fn meridian_distance(self, other: Self) -> f64 {
        EARTH_RADIUS_M * (other.latitude * DEGREE - self.latitude * DEGREE).abs()
    }
}

/// A cell of the grid that has 2^`step` cells along each axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cell {
    x: u32,
    y: u32,
    step: u32,
}

impl Cell {
    fn containing(position: Position, step: u32, latitude_max: f64) -> Self {
        let number = |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * f64::from(1 << step)) as u32;
        Self {
            x: number(position.longitude, LONGITUDE_MAX),
            y: number(position.latitude, latitude_max),
            step,
        }
    }

    fn bits(self) -> u64 {
        (spread_bits(self.x) << 1) | spread_bits(self.y)
    }

    fn scores(self) -> Range<f64> {
        let score = |bits: u64| (bits << (2 * (STEP_MAX - self.step))) as f64;
        score(self.bits())..score(self.bits() + 1)
    }

    fn longitudes(self) -> Range<f64> {
        self.degrees(self.x, LONGITUDE_MAX)
    }

    fn latitudes(self) -> Range<f64> {
        self.degrees(self.y, LATITUDE_MAX)
    }

    fn degrees(self, number: u32, max: f64) -> Range<f64> {
        let edge = |number: u32| f64::from(number) / f64::from(1 << self.step) * (2.0 * max) - max;
        edge(number)..edge(number.wrapping_add(1))
    }

    /// Returns a neighbour. Both axes wrap around.
    fn moved(self, east: i32, north: i32) -> Self {
        let add = |number: u32, by: i32| {
            if by == 0 { number } else { number.wrapping_add_signed(by) % (1 << self.step) }
        };
        Self { x: add(self.x, east), y: add(self.y, north), ..self }
    }
}

/// `MASKS[n]` has alternating groups of 2^n set and clear bits.
const MASKS: [u64; 6] =
    [u64::MAX / 3, u64::MAX / 5, u64::MAX / 17, u64::MAX / 257, u64::MAX / 65_537, u32::MAX as u64];

/// Moves bit n to bit 2n.
fn spread_bits(number: u32) -> u64 {
    (0..5).rfold(number.into(), |bits, level| (bits | (bits << (1 << level))) & MASKS[level])
}

/// The inverse of [`spread_bits`]. The odd bits of `bits` are ignored.
fn even_bits(bits: u64) -> u32 {
    (0..5).fold(bits & MASKS[0], |bits, level| (bits | (bits >> (1 << level))) & MASKS[level + 1]) as u32
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// The area of a search.
#[derive(Clone, Debug)]
pub(crate) struct Area {
    pub(crate) centre: Position,
    pub(crate) shape: Shape,
    /// The unit of the shape's lengths, in metres.
    pub(crate) unit_m: f64,
    /// If there are vertices, the area is limited to their polygon, whose edges are straight on a map of longitudes and latitudes.
    pub(crate) polygon: Vec<Position>,
}

impl Area {
    /// Returns the area of a polygon. As in Valkey, its centre is the mean of the vertices in space. Its shape is a circle around it.
    pub(crate) fn of_polygon(polygon: Vec<Position>) -> Self {
        let [x, y, z] = polygon.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let (longitude, latitude) = (vertex.longitude * DEGREE, vertex.latitude * DEGREE);
            [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
        });
        let latitude = (z.atan2(x.hypot(y)) / DEGREE).clamp(-LATITUDE_MAX, LATITUDE_MAX);
        let centre = Position { longitude: y.atan2(x) / DEGREE, latitude };
        // No point of the polygon is farther away than a way along the equator and a meridian.
        let reach = |of: fn(&Position) -> f64| {
            polygon.iter().map(|vertex| (of(vertex) - of(&centre)).abs()).fold(0.0, f64::max)
        };
        let radius =
            (reach(|vertex| vertex.longitude) + reach(|vertex| vertex.latitude)) * DEGREE * EARTH_RADIUS_M;
        Self { centre, shape: Shape::Circle { radius }, unit_m: 1.0, polygon }
    }

    /// Counts the edges that cross the parallel east of a position.
    fn is_in_polygon(&self, Position { longitude, latitude }: Position) -> bool {
        let edges = self.polygon.iter().zip(self.polygon.iter().cycle().skip(1));
        let crossings = edges.filter(|(from, to)| {
            let share = (latitude - from.latitude) / (to.latitude - from.latitude);
            (from.latitude > latitude) != (to.latitude > latitude)
                && longitude < from.longitude + share * (to.longitude - from.longitude)
        });
        crossings.count() % 2 == 1
    }

    /// Returns the distance of a position from the centre in metres, if the position is inside the area.
    pub(crate) fn distance_if_inside(&self, position: Position) -> Option<f64> {
        match self.shape {
            _ if !self.polygon.is_empty() => {
                self.is_in_polygon(position).then(|| self.centre.distance(position))
            }
            Shape::Circle { radius } => {
                let distance = self.centre.distance(position);
                (distance <= radius * self.unit_m).then_some(distance)
            }
            Shape::Box { width, height } => {
                let on_axis = Position { longitude: self.centre.longitude, ..position };
                let is_inside = position.meridian_distance(self.centre) <= height * self.unit_m / 2.0
                    && position.distance(on_axis) <= width * self.unit_m / 2.0;
                is_inside.then(|| self.centre.distance(position))
            }
        }
    }

    /// Returns the ranges of scores that cover the area. A search without sorting returns its results in the order of these ranges.
    pub(crate) fn score_ranges(&self) -> impl Iterator<Item = Range<f64>> + use<> {
        const MOVES: [(i32, i32); 9] =
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let (longitudes, latitudes) = self.bounds();
        let mut cell = Cell::containing(self.centre, self.step(), LATITUDE_MAX);
        let is_too_small = cell.moved(0, 1).latitudes().end < latitudes.end
            || cell.moved(0, -1).latitudes().start > latitudes.start
            || cell.moved(1, 0).longitudes().end < longitudes.end
            || cell.moved(-1, 0).longitudes().start > longitudes.start;
        if is_too_small && cell.step > 1 {
            cell = Cell::containing(self.centre, cell.step - 1, LATITUDE_MAX);
        }
        let is_outside = |direction: i32, own: Range<f64>, bounds: &Range<f64>| {
            (direction < 0 && own.start < bounds.start) || (direction > 0 && own.end > bounds.end)
        };
        let mut previous = None;
        MOVES.into_iter().filter_map(move |(east, north)| {
            let is_unneeded = cell.step > 1
                && (is_outside(east, cell.longitudes(), &longitudes)
                    || is_outside(north, cell.latitudes(), &latitudes));
            let neighbour = cell.moved(east, north);
            // In the coarsest grid, opposite neighbours are the same cell.
            (!is_unneeded && previous.replace(neighbour) != Some(neighbour)).then(|| neighbour.scores())
        })
    }

    /// Returns half the width and half the height, in the area's unit.
    fn half_size(&self) -> (f64, f64) {
        match self.shape {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
        }
    }

    /// Returns the longitudes and the latitudes of the bounding box.
    fn bounds(&self) -> (Range<f64>, Range<f64>) {
        let Position { longitude, latitude } = self.centre;
        let (half_width, half_height) = self.half_size();
        let north = self.unit_m * half_height / EARTH_RADIUS_M / DEGREE;
        let polar_edge = if latitude < 0.0 { latitude - north } else { latitude + north };
        let east = self.unit_m * half_width / EARTH_RADIUS_M / (polar_edge * DEGREE).cos() / DEGREE;
        (longitude - east..longitude + east, latitude - north..latitude + north)
    }

    /// Chooses the grid whose cells are a little larger than the area.
    fn step(&self) -> u32 {
        let (half_width, half_height) = self.half_size();
        let reach = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { .. } => (half_width * half_width + half_height * half_height).sqrt(),
        };
        let doublings =
            (0..=30).take_while(|bits| reach * self.unit_m * f64::from(1 << bits) < MERCATOR_MAX_M).count();
        // Cells become narrower towards the poles.
        let latitude = self.centre.latitude.abs();
        let margin = 1 + u32::from(latitude > 66.0) + u32::from(latitude > 80.0);
        (doublings as u32).saturating_sub(margin).clamp(1, STEP_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_range_of_a_search_has_each_position_inside_its_area() {
        let mut random = machine::Seed::new(1).stream("positions");
        let mut within = |max: f64| (random.below(2_000_001) as f64 / 1e6 - 1.0) * max;
        let mut inside = 0;
        for round in 0..5000 {
            let radius = 10_f64.powi(round % 6 + 1);
            let centre = Position { longitude: within(160.0), latitude: within(60.0) };
            let shapes = [Shape::Circle { radius }, Shape::Box { width: 2.0 * radius, height: radius }];
            let area = Area {
                centre,
                shape: shapes[usize::from(within(1.0) < 0.0)],
                unit_m: 1.0,
                polygon: Vec::new(),
            };
            let [east, north] = [within(radius / 1e5), within(radius / 1e5)];
            let position = Position { longitude: centre.longitude + east, latitude: centre.latitude + north };
            let stored = Position::of_score(position.score());
            assert!(stored.distance(position) < 0.5);
            if area.distance_if_inside(stored).is_some() {
                assert_eq!(area.score_ranges().filter(|range| range.contains(&position.score())).count(), 1);
                inside += 1;
            }
        }
        assert!(inside > 2000);
    }
}
