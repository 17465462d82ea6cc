use std::{io::Read, sync::Arc};

use parking_lot::Mutex;

use super::*;
use crate::tally::Observer;

#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Observer for Warnings {
    fn warn(&self, warning: &str) {
        self.0.lock().push(warning.to_owned());
    }

    fn written(&self, _: u64) {}
}

fn string(key: Bytes, value: Bytes) -> Exported {
    Exported::Record(TypedRecord { key, value, r#type: ValueType::String.into(), ..TypedRecord::default() })
}

fn collection(key: Bytes, of: ValueType) -> Exported {
    let elements = vec![CollectionElement { name: "element".into(), ..CollectionElement::default() }];
    let record = TypedRecord { key, r#type: of.into(), elements, ..TypedRecord::default() };
    Exported::Collection(Box::new(Spool::new(record).unwrap()))
}

/// The file and the warnings.
fn export(records: Vec<Exported>, can_seek: bool) -> (Vec<u8>, Vec<String>) {
    let (mut output, warnings) = (tempfile::NamedTempFile::new().unwrap(), Arc::new(Warnings::default()));
    let tally = Tally::new(warnings.clone(), u64::MAX);
    let mut writer = RdbWriter::new(output.reopen().unwrap(), can_seek, None, "test".to_owned(), tally).unwrap();
    records.into_iter().for_each(|record| writer.write(record).unwrap());
    writer.finish().unwrap();
    let mut file = Vec::new();
    output.read_to_end(&mut file).unwrap();
    (file, std::mem::take(&mut warnings.0.lock()))
}

fn names(file: &[u8]) -> Vec<(u64, Bytes)> {
    let (mut reader, mut names) = (rdb::FileReader::new(file, 0).unwrap(), Vec::new());
    while let Some(record) = reader.next_record(&mut |_, _| Ok(())).unwrap() {
        if let rdb::Record::Key(key) = record {
            names.push((key.database, key.name));
        }
    }
    names
}

#[test]
fn keys_get_their_names_back_and_a_pipe_gets_the_same_file() {
    let long = Bytes::from("long".repeat(2000));
    let records = || {
        vec![
            string("plain".into(), "v".into()),
            collection(keys::stored(3, &long), ValueType::List),
            string(keys::name_record(&keys::stored(3, &long)).unwrap(), long.clone()),
            string(keys::stored(3, &Bytes::new()), "v".into()),
            string(Libraries::key(), rdb::dump_libraries(&["source".into()])),
            string(keys::system(b"script"), "return 1".into()),
        ]
    };
    let (file, warnings) = export(records(), true);
    assert_eq!(names(&file), [(0, "plain".into()), (3, long.clone()), (3, Bytes::new())]);
    assert!(file.starts_with(b"REDIS0010") && warnings.is_empty(), "{warnings:?}");
    assert!(export(records(), false).0 == file);
}

#[test]
fn each_record_that_cannot_be_a_key_is_reported_and_the_file_stays_valid() {
    let hashed = |database| keys::stored(database, &"long".repeat(2000).into());
    let records = vec![
        collection("corrupt".into(), ValueType::Stream),
        string("twin".into(), "v".into()),
        string(hashed(0), "v".into()),
        string([keys::PREFIX, b"\0ktwin"].concat().into(), "v".into()),
        string([keys::PREFIX, b"\0x"].concat().into(), "v".into()),
        string(hashed(1), "v".into()),
    ];
    let (file, warnings) = export(records, true);
    assert_eq!(names(&file), [(0, "twin".into())]);
    let reasons = ["corrupt or", "name is missing", "reserved", "reserved", "name is missing"];
    assert_eq!(warnings.len(), reasons.len(), "{warnings:?}");
    assert!(warnings.iter().zip(reasons).all(|(warning, reason)| warning.contains(reason)), "{warnings:?}");
}
