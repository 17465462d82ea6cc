//! Typed lines, from the writer to the reader.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use proptest::prelude::*;
use thermocline_proto::v1::{CollectionElement, TypedRecord, ValueType};

use super::RecordWriter;
use crate::{
    parse::{FileFormat, RecordReader},
    spool::Spool,
};

fn written(record: TypedRecord) -> String {
    let mut output = Vec::new();
    let mut writer = RecordWriter::new(&mut output, FileFormat::Jsonl, false, String::new());
    match record.r#type() {
        ValueType::String => writer.write_expiring(&record).unwrap(),
        _ => writer.write_collection(Spool::new(record).unwrap()).unwrap(),
    }
    String::from_utf8(output).unwrap()
}

/// The typed part of each line and the warnings, or the first error.
#[allow(clippy::unwrap_in_result)]
fn read(text: &str) -> Result<(Vec<Option<TypedRecord>>, Vec<String>), String> {
    let (mut reader, mut lines) = (RecordReader::new(text.as_bytes(), FileFormat::Jsonl).unwrap(), Vec::new());
    while let Some(record) = reader.next_record().map_err(|error| error.to_string())? {
        lines.push(record.typed);
    }
    Ok((lines, reader.take_warnings()))
}

fn collection(of: ValueType, elements: Vec<CollectionElement>) -> TypedRecord {
    TypedRecord { key: "k".into(), r#type: of.into(), elements, ..TypedRecord::default() }
}

fn element(name: impl Into<Bytes>, value: &'static str, score: f64) -> CollectionElement {
    CollectionElement { name: name.into(), value: value.into(), score, expires_at_ms: 0 }
}

#[test]
fn the_lines_are_those_of_the_manual() {
    let session = TypedRecord { key: "session".into(), value: "x".into(), ..collection(ValueType::String, Vec::new()) };
    let scores = vec![element("bob", "", 1.5), element(vec![0xff], "", f64::INFINITY)];
    let code = CollectionElement { expires_at_ms: 1_893_456_000_000, ..element("code", "417", 0.0) };
    for record in [
        TypedRecord { expires_at_ms: 1_893_456_000_000, ..session },
        TypedRecord { key: "user:1".into(), ..collection(ValueType::Hash, vec![element("name", "Ada", 0.0), code]) },
        TypedRecord { key: "scores".into(), ..collection(ValueType::SortedSet, scores) },
    ] {
        let line = written(record);
        assert!(include_str!("../../../../docs/get-started/import.md").contains(&line), "{line}");
    }
}

#[test]
fn a_users_own_fields_mean_nothing() {
    let own =
        r#"{"key":"a","value":"1","type":"hash","expiresAt":"2001-01-01","expiresAtMs":5,"elements":[1],"length":9}"#;
    let (lines, warnings) = read(own).unwrap();
    assert_eq!(lines, [None]);
    assert!(warnings[0].contains(r#""type", "expiresAt", "expiresAtMs", "elements", "length""#), "{warnings:?}");
}

#[test]
fn an_invalid_line_is_refused_with_its_cause() {
    let part = r#""list","length":3,"elements":["a"]}"#;
    for (fields, cause) in [
        (r#""graph","value":""}"#, "it must be string, hash"),
        (r#""string","value":"","expiresAtMs":1893456000}"#, "in milliseconds"),
        (r#""string","value":"","expiresAtMs":-1}"#, "whole number"),
        (r#""string"}"#, "no field named either value"),
        (r#""hash","length":2,"value":"x"}"#, "no field named elements"),
        (r#""hash","elements":[["f","v",1893456000]]}"#, "UNIX TIME IN MILLISECONDS"),
        (r#""zset","elements":[["m",1,1893456000000]]}"#, "element 1"),
        (r#""set","elements":[]}"#, "at least one element"),
        (r#""set","elements":["a",null]}"#, "element 2"),
        (r#""hash","elements":[["a"]]}"#, "[FIELD, VALUE]"),
        (r#""zset","elements":[["a","nan"]]}"#, "[MEMBER, SCORE]"),
        (r#""zset","elements":[["a",1e999]]}"#, "[MEMBER, SCORE]"),
        (r#""list","elements":[{"base64":"!"}]}"#, "element 1"),
        (r#""list","length":1,"elements":["a","b"]}"#, "its length is 1"),
        (r#""list","offset":2,"elements":["a"]}"#, "lacks its first 2"),
        (part, "ends after 1 of its 3"),
        (&format!(r#"{part}{{"key":"k","value":""}}"#), "must be consecutive"),
        (&format!(r#"{part}{{"key":"k","offset":2,"thermoclineType":{part}"#), "must be consecutive"),
    ] {
        let error = read(&format!(r#"{{"key":"k","thermoclineType":{fields}"#)).unwrap_err();
        assert!(error.contains(cause), "{fields}: {error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn members_and_scores_are_read_back_exactly(
        members in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..4), any::<u64>()), 1..2500),
    ) {
        let score = |bits| Some(f64::from_bits(bits)).filter(|score| !score.is_nan()).unwrap_or(f64::NEG_INFINITY);
        let elements: Vec<_> = members.into_iter().map(|(name, bits)| element(name, "", score(bits))).collect();
        let (lines, warnings) = read(&written(collection(ValueType::SortedSet, elements.clone()))).unwrap();
        prop_assert_eq!((lines.len(), warnings.len()), (elements.len().div_ceil(1000), 0));
        prop_assert!(lines.into_iter().flatten().flat_map(|part| part.elements).eq(elements));
    }
}
