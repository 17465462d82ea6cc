//! Distances and areas on a spherical Earth, in meters. `libm` gives every replica the same results.

use std::f64::consts::FRAC_PI_2;

use libm::{asin, cos, sin};

use super::grid::Point;

/// The radius that Redis assumes.
const EARTH_RADIUS: f64 = 6_372_797.560_856;

/// The haversine distance.
pub(super) fn distance(a: Point, b: Point) -> f64 {
    let (from, to) = (a.latitude.to_radians(), b.latitude.to_radians());
    let (north, east) = (sin((to - from) / 2.0), sin((b.longitude.to_radians() - a.longitude.to_radians()) / 2.0));
    2.0 * EARTH_RADIUS * asin((north * north + cos(from) * cos(to) * east * east).sqrt().min(1.0))
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    /// The width is measured at the latitude of each candidate.
    Box {
        width: f64,
        height: f64,
    },
}

impl Shape {
    pub(super) fn contains(self, center: Point, point: Point) -> bool {
        match self {
            Self::Circle { radius } => distance(center, point) <= radius,
            Self::Box { width, height } => {
                let corner = Point { latitude: point.latitude, ..center };
                distance(center, corner) <= height / 2.0 && distance(corner, point) <= width / 2.0
            }
        }
    }

    /// An upper bound on the difference in each coordinate between `center` and a point of the shape.
    pub(super) fn reach(self, center: Point) -> Point {
        let (east, north) = match self {
            Self::Circle { radius } => (radius / EARTH_RADIUS, radius / EARTH_RADIUS),
            Self::Box { width, height } => (width / 2.0 / EARTH_RADIUS, height / 2.0 / EARTH_RADIUS),
        };
        // A distance spans the most longitude on the parallel nearest to a pole.
        let parallel = (center.latitude.abs().to_radians() + north).min(FRAC_PI_2);
        let half_chord = (sin((east / 2.0).min(FRAC_PI_2)) / cos(parallel)).min(1.0);
        Point { longitude: (2.0 * asin(half_chord)).to_degrees(), latitude: north.to_degrees() }
    }
}
