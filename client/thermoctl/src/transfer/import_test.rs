//! The pipeline against a store in memory that fails, waits and counts.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use thermocline_proto::MAX_KEY_BYTES;

use super::*;
use crate::transfer::FileFormat;

#[derive(Default)]
struct Memory {
    records: Mutex<BTreeMap<Bytes, Bytes>>,
    typed: Mutex<Vec<TypedRecord>>,
    /// A batch that holds this key is refused.
    refuses: Option<&'static str>,
    /// A batch that holds this key is written late.
    delays: Option<&'static str>,
}

impl BatchSink for Memory {
    async fn write(&self, batch: Vec<(Bytes, Bytes)>) -> Result<(), ClientError> {
        let holds = |key: Option<&str>| batch.iter().any(|(held, _)| key.is_some_and(|key| *held == key));
        if holds(self.delays) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        if holds(self.refuses) {
            return Err(ClientError::OutcomeUnknown { operation: "write", node: "n".into(), source: None });
        }
        self.records.lock().unwrap().extend(batch);
        Ok(())
    }

    async fn write_typed(&self, batch: Vec<TypedRecord>) -> Result<u64, ClientError> {
        if batch.iter().any(|record| record.offset > 0 && self.refuses.is_some_and(|key| record.key == key)) {
            return Err(ClientError::OutcomeUnknown { operation: "import", node: "n".into(), source: None });
        }
        let length = batch.last().map_or(0, |record| record.offset + record.elements.len() as u64);
        self.typed.lock().unwrap().extend(batch);
        Ok(length)
    }
}

impl Memory {
    fn keys(&self) -> Vec<String> {
        let records = self.records.lock().unwrap();
        records.keys().map(|key| String::from_utf8(key.to_vec()).unwrap()).collect()
    }
}

fn lines(keys: &[&str]) -> String {
    keys.iter().enumerate().map(|(index, key)| format!("{{\"key\":\"{key}\",\"value\":\"{index}\"}}\n")).collect()
}

fn importer<'a>(
    text: &'a str,
    memory: &Arc<Memory>,
    prefix: &'static str,
    from: Option<(Mark, u64)>,
) -> Importer<Memory, &'a [u8]> {
    let mut reader = RecordReader::new(text.as_bytes(), FileFormat::Jsonl).unwrap();
    let records = from.map_or(0, |(mark, records)| {
        assert!(reader.skip_to(mark).unwrap());
        records
    });
    let plan = ImportPlan {
        prefix: prefix.into(),
        batch_records: 2,
        concurrency: 3,
        now_ms: 1_800_000_000_000,
        resume_hint: "run it again".to_owned(),
    };
    Importer::new(Arc::clone(memory), reader, plan, Interrupt::never(), records)
}

#[tokio::test(start_paused = true)]
async fn every_record_is_written_under_the_prefix_and_acknowledged_in_order() {
    let memory = Arc::new(Memory { delays: Some("p/a"), ..Memory::default() });
    let mut steps = Vec::new();
    let summary = importer(&lines(&["a", "b", "c", "d", "e"]), &memory, "p/", None)
        .run(|step| {
            steps.push(step.records);
            Ok(())
        })
        .await
        .unwrap();
    assert_eq!(memory.keys(), ["p/a", "p/b", "p/c", "p/d", "p/e"]);
    assert_eq!((summary.records, steps), (5, vec![2, 4, 5]));
}

#[tokio::test(start_paused = true)]
async fn a_later_line_wins_even_where_the_earlier_batch_is_slow() {
    let memory = Arc::new(Memory { delays: Some("slow"), ..Memory::default() });
    let text = lines(&["x", "slow", "x", "b"]);
    importer(&text, &memory, "", None).run(|_| Ok(())).await.unwrap();
    let value = memory.records.lock().unwrap()[&Bytes::from("x")].clone();
    assert_eq!(value, "2", "line 3 came after line 1");
}

#[tokio::test]
async fn a_bad_line_stops_after_everything_before_it_is_written() {
    let memory = Arc::new(Memory::default());
    let text = format!("{}torn", lines(&["a", "b", "c"]));
    let mut last = None;
    let error = importer(&text, &memory, "", None)
        .run(|step| {
            last = Some(step);
            Ok(())
        })
        .await
        .unwrap_err();
    assert!(matches!(&error, TransferError::Line { source, records: 3, .. } if source.line() == 4), "{error}");
    assert_eq!(error.exit_code(), crate::ExitCode::Partial);
    assert_eq!(memory.keys(), ["a", "b", "c"]);

    // Corrected, the import goes on where it stopped and writes nothing twice.
    let corrected = lines(&["a", "b", "c", "d"]);
    memory.records.lock().unwrap().clear();
    let step = last.unwrap();
    let summary = importer(&corrected, &memory, "", Some((step.mark, step.records))).run(|_| Ok(())).await.unwrap();
    assert_eq!((summary.records, memory.keys()), (4, vec!["d".to_owned()]));
}

#[tokio::test]
async fn a_store_that_fails_stops_the_import_at_the_first_line_not_acknowledged() {
    let memory = Arc::new(Memory { refuses: Some("d"), ..Memory::default() });
    let error = importer(&lines(&["a", "b", "c", "d", "e", "f"]), &memory, "", None).run(|_| Ok(())).await.unwrap_err();
    assert!(matches!(error, TransferError::Store { from_line: 3, records: 2, .. }), "{error}");
}

#[tokio::test]
async fn limits_are_refused_with_their_line() {
    let memory = Arc::new(Memory::default());
    let text = format!("{}{}", lines(&["a"]), lines(&[&"k".repeat(MAX_KEY_BYTES)]));
    let error = importer(&text, &memory, "p", None).run(|_| Ok(())).await.unwrap_err();
    assert!(error.to_string().contains("line 2") && error.to_string().contains("4096"), "{error}");
    let empty = importer(&lines(&[""]), &memory, "", None).run(|_| Ok(())).await.unwrap_err();
    assert!(empty.to_string().contains("1 to 4096"), "{empty}");
}

#[tokio::test]
async fn an_interrupted_import_says_how_far_it_came() {
    let memory = Arc::new(Memory::default());
    let text = lines(&["a", "b", "c", "d"]);
    let mut importer = importer(&text, &memory, "", None);
    let (ask, interrupt) = Interrupt::asked_by();
    ask.send_replace(true);
    importer.interrupt = interrupt;
    let error = importer.run(|_| Ok(())).await.unwrap_err();
    assert!(matches!(error, TransferError::Interrupted { records: 0, .. }));
    assert_eq!(error.exit_code(), crate::ExitCode::Interrupted);
}

/// Lines of the list `big`, which has 9000 elements.
fn list_lines(thousands: std::ops::Range<u64>) -> String {
    let line = |offset: u64| {
        let elements: Vec<u64> = (offset..offset + 1000).collect();
        let fields = format!(r#""length":9000,"offset":{offset},"elements":{elements:?}"#);
        format!("{{\"key\":\"big\",\"thermoclineType\":\"list\",{fields}}}\n")
    };
    thousands.map(|thousand| line(thousand * 1000)).collect()
}

#[tokio::test]
async fn a_large_collection_is_written_only_if_the_file_has_all_of_it() {
    let memory = Arc::new(Memory::default());
    let (mut last, cut) = (None, lines(&["a"]) + &list_lines(0..8));
    let note = |step| {
        last = Some(step);
        Ok(())
    };
    let error = importer(&cut, &memory, "", None).run(note).await.unwrap_err();
    assert!(error.to_string().contains("ends after 8000 of its 9000 elements"), "{error}");
    assert!(memory.typed.lock().unwrap().is_empty());

    let (whole, step) = (cut + &list_lines(8..9) + &lines(&["z"]), last.unwrap());
    let summary = importer(&whole, &memory, "", Some((step.mark, step.records))).run(|_| Ok(())).await.unwrap();
    assert_eq!((summary.records, memory.keys()), (3, vec!["a".to_owned(), "z".to_owned()]));
    let parts = memory.typed.lock().unwrap().clone();
    assert_eq!(parts.iter().map(|part| part.more).collect::<Vec<_>>(), [true, true, false]);
    let names = parts.into_iter().flat_map(|part| part.elements).map(|element| element.name);
    assert!(names.eq((0..9000).map(|number| Bytes::from(number.to_string()))));
}

#[tokio::test]
async fn a_collection_that_stays_incomplete_is_named() {
    let memory = Arc::new(Memory { refuses: Some("big"), ..Memory::default() });
    let error = importer(&(lines(&["a"]) + &list_lines(0..9)), &memory, "", None).run(|_| Ok(())).await.unwrap_err();
    assert!(
        matches!(&error, TransferError::Collection { key, line: 2, records: 1, .. } if key.contains("big")),
        "{error}"
    );
    assert_eq!(error.exit_code(), crate::ExitCode::Partial);
}

#[tokio::test]
async fn expired_records_cause_a_warning() {
    let line = |key: &str, at_ms: u64| {
        format!(r#"{{"key":"{key}","value":"1","thermoclineType":"string","expiresAtMs":{at_ms}}}"#)
    };
    let (text, memory) = (line("new", 1_900_000_000_000) + &line("old", 1_700_000_000_000), Arc::default());
    let mut importer = importer(&text, &memory, "", None);
    importer.run(|_| Ok(())).await.unwrap();
    let warnings = importer.take_warnings();
    assert!(matches!(&warnings[..], [one] if one.contains("deleted: 1, first") && one.contains("old")), "{warnings:?}");
}
