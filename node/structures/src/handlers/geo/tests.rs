use super::grid::Point;
use super::sphere::{Shape, distance};
use crate::mix::Random;
use crate::tests::{Database, words};
use crate::{Protocol, lookup};

#[test]
fn the_cover_includes_every_point_of_a_shape() {
    let mut random = Random(1);
    let mut signed_fraction = || random.next().cast_signed() as f64 / i64::MAX as f64;
    for round in 0..5000 {
        let center = Point { longitude: 180.0 * signed_fraction(), latitude: 85.0 * signed_fraction() };
        let spread = 180.0 / f64::from(1 << (round % 20));
        let longitude = (center.longitude + spread * signed_fraction() + 180.0).rem_euclid(360.0) - 180.0;
        let hash = Point { longitude, latitude: center.latitude + spread * signed_fraction() }.hash();
        let point = Point::from_hash(hash);
        let corner = Point { latitude: point.latitude, ..center };
        let (width, height) = (2.0 * distance(corner, point), 2.0 * distance(center, corner));
        for shape in [Shape::Circle { radius: distance(center, point) }, Shape::Box { width, height }] {
            let cover = center.cover(shape.reach(center));
            assert!(shape.contains(center, point) && cover.len() <= 16);
            assert!(cover.iter().any(|cell| cell.contains(&hash)), "{shape:?} at {center:?} misses {point:?}");
        }
    }
}

#[test]
fn a_search_crosses_the_antimeridian() {
    let mut database = Database::default();
    assert_eq!(database.call("GEOADD g 179.5 0 west -179.9 0 east 170 0 far"), ":3");
    assert_eq!(database.call("GEOSEARCH g FROMLONLAT 180 0 BYRADIUS 100 km DESC"), "*2 west east");
    assert_eq!(database.call("GEORADIUSBYMEMBER g far inf m COUNT 2 STOREDIST d; ZRANGE d 0 -1"), ":2 *2 far west");
}

#[test]
fn the_last_destination_is_a_key_of_the_command() {
    let command = words("GEORADIUS g 0 0 1 km STORE store ASC STOREDIST d");
    assert_eq!(lookup(&command[0]).unwrap().keys(&command), ["g", "d"]);
}

#[test]
fn coordinates_have_17_decimals_in_resp2() {
    let mut database = Database::default();
    database.protocol = Protocol::Resp2;
    database.call("GEOADD g 13.361389 38.115556 p");
    for command in ["GEOPOS g p", "GEORADIUSBYMEMBER g p 1 m WITHCOORD"] {
        assert!(database.call(command).ends_with("*2 13.36138933897018433 38.11555639549629859"), "{command}");
    }
}
