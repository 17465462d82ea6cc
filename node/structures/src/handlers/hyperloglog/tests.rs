use super::encoding::{decode, encode};
use super::sketch::Sketch;
use crate::tests::Database;

#[test]
fn sketches_of_any_size_estimate_within_three_percent_and_survive_encoding() {
    for (count, is_dense) in [(0u64, false), (1, false), (1000, false), (5000, true), (200_000, true)] {
        let mut sketch = Sketch::default();
        for element in 0..count {
            sketch.insert(&element.to_be_bytes());
        }
        assert!(sketch.estimate().abs_diff(count) <= count * 3 / 100, "{} for {count}", sketch.estimate());
        let value = encode(&sketch);
        assert_eq!(value.len() == 12_304, is_dense);
        assert_eq!(decode(&value), Ok(sketch));
    }
}

#[test]
fn a_merge_includes_the_destination_and_keeps_its_expiry() {
    let mut database = Database::default();
    assert_eq!(database.call("PFADD a x y; PFADD a x; PFADD b y z; PFCOUNT a b missing"), ":1 :0 :1 :3");
    assert_eq!(database.call("EXPIRE a 9; PFMERGE a b; PFCOUNT a; TTL a"), ":1 +OK :3 :9");
}

#[test]
fn other_strings_are_refused() {
    let mut database = Database::default();
    database.call("SET text hello; PFADD long x; APPEND long x");
    assert!(database.call("PFADD text x").starts_with("-WRONGTYPE"));
    assert!(database.call("PFCOUNT long").starts_with("-INVALIDOBJ"));
}
