//! The pipeline against a store in memory that fails, waits and counts.

use std::{
    collections::BTreeMap,
    sync::{Mutex, OnceLock},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use thermocline_client::Error as ClientError;
use thermocline_proto::{MAX_KEY_BYTES, v1::TypedRecord};

use super::*;
use crate::{
    error::ErrorKind,
    interrupt::Interrupt,
    tally::{Observer, Tally},
};

#[derive(Default)]
struct Memory {
    records: Mutex<BTreeMap<Bytes, Bytes>>,
    typed: Mutex<Vec<TypedRecord>>,
    steps: Mutex<Vec<u64>>,
    warnings: Mutex<Vec<String>>,
    is_interrupted: bool,
    sorts: bool,
    /// The input cannot be read twice.
    is_piped: bool,
    directory: OnceLock<tempfile::TempDir>,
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

impl SortedSink for Memory {
    async fn prepare(&self, _samples: &[(Bytes, u64)]) -> Vec<(Bytes, u64)> {
        ["", "m", "n", "o"].map(|start| (Bytes::from(start), 1)).to_vec()
    }

    async fn write_sorted(&self, batch: Vec<(Bytes, Bytes)>) -> Result<(), ClientError> {
        assert!(batch.windows(2).all(|pair| pair[0].0 < pair[1].0));
        self.write(batch).await
    }
}

impl Observer for Memory {
    fn warn(&self, warning: &str) {
        self.warnings.lock().unwrap().push(warning.to_owned());
    }

    fn written(&self, records: u64) {
        self.steps.lock().unwrap().push(records);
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

/// Returns the number of records.
async fn import(text: &str, memory: &Arc<Memory>, prefix: &'static str, resume: bool) -> Result<u64, TransferError> {
    let path = memory.directory.get_or_init(|| tempfile::tempdir().unwrap()).path().join("input");
    std::fs::write(&path, text).unwrap();
    let ((ask, interrupt), tally) = (Interrupt::asked_by(), Tally::new(memory.clone(), u64::MAX));
    ask.send_replace(memory.is_interrupted);
    let mut input = Input::open(&path, &interrupt)?;
    input.length = input.length.filter(|_| !memory.is_piped);
    let import = Import {
        prefix: prefix.into(),
        batch_records: 2,
        concurrency: 3,
        patience: Duration::ZERO,
        clock: || 1_800_000_000_000,
        interrupt,
        tally: tally.clone(),
    };
    let resumption =
        Resumption { path: path.with_extension("progress"), resume, restart: !resume, ..Resumption::default() };
    let file = FileImport::open(import, input, None, None, &ReadOptions::default(), Some(resumption))?;
    if memory.sorts {
        file.run_sorted_with(memory.clone(), Sizes { run_bytes: 60, batch_bytes: 100, batch_records: 2 }).await?;
    } else {
        file.run(memory.clone()).await?;
    }
    Ok(tally.counts().records)
}

#[tokio::test(start_paused = true)]
async fn every_record_is_written_under_the_prefix_and_acknowledged_in_order() {
    let memory = Arc::new(Memory { delays: Some("p/a"), ..Memory::default() });
    let records = import(&lines(&["a", "b", "c", "d", "e"]), &memory, "p/", false).await.unwrap();
    assert_eq!(memory.keys(), ["p/a", "p/b", "p/c", "p/d", "p/e"]);
    assert_eq!((records, memory.steps.lock().unwrap().clone()), (5, vec![2, 4, 5]));
}

#[tokio::test(start_paused = true)]
async fn a_later_line_wins_even_where_the_earlier_batch_is_slow() {
    let memory = Arc::new(Memory { delays: Some("slow"), ..Memory::default() });
    let text = lines(&["x", "slow", "x", "b"]);
    import(&text, &memory, "", false).await.unwrap();
    let value = memory.records.lock().unwrap()[&Bytes::from("x")].clone();
    assert_eq!(value, "2", "line 3 came after line 1");
}

#[tokio::test]
async fn a_bad_line_stops_after_everything_before_it_is_written() {
    let memory = Arc::new(Memory::default());
    let text = format!("{}torn", lines(&["a", "b", "c"]));
    let error = import(&text, &memory, "", false).await.unwrap_err();
    assert!(matches!(&error, TransferError::Line { source, records: 3, .. } if source.line() == 4), "{error}");
    assert_eq!(error.kind(), ErrorKind::Partial);
    assert_eq!(memory.keys(), ["a", "b", "c"]);

    // Corrected, the import goes on where it stopped and writes nothing twice.
    let corrected = lines(&["a", "b", "c", "d"]);
    memory.records.lock().unwrap().clear();
    let records = import(&corrected, &memory, "", true).await.unwrap();
    assert_eq!((records, memory.keys()), (4, vec!["d".to_owned()]));
}

#[tokio::test]
async fn a_store_that_fails_stops_the_import_at_the_first_line_not_acknowledged() {
    let memory = Arc::new(Memory { refuses: Some("d"), ..Memory::default() });
    let error = import(&lines(&["a", "b", "c", "d", "e", "f"]), &memory, "", false).await.unwrap_err();
    assert!(matches!(error, TransferError::Store { from_line: 3, records: 2, .. }), "{error}");
}

#[tokio::test]
async fn limits_are_refused_with_their_line() {
    let memory = Arc::new(Memory::default());
    let text = format!("{}{}", lines(&["a"]), lines(&[&"k".repeat(MAX_KEY_BYTES)]));
    let error = import(&text, &memory, "p", false).await.unwrap_err();
    assert!(error.to_string().contains("line 2") && error.to_string().contains("4096"), "{error}");
    let empty = import(&lines(&[""]), &memory, "", false).await.unwrap_err();
    assert!(empty.to_string().contains("1 to 4096"), "{empty}");
}

#[tokio::test]
async fn an_interrupted_import_says_how_far_it_came() {
    let memory = Arc::new(Memory { is_interrupted: true, ..Memory::default() });
    let text = lines(&["a", "b", "c", "d"]);
    let error = import(&text, &memory, "", false).await.unwrap_err();
    assert!(matches!(error, TransferError::Interrupted { records: 0, .. }));
    assert_eq!(error.kind(), ErrorKind::Interrupted);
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
    let cut = lines(&["a"]) + &list_lines(0..8);
    let error = import(&cut, &memory, "", false).await.unwrap_err();
    assert!(error.to_string().contains("ends after 8000 of its 9000 elements"), "{error}");
    assert!(memory.typed.lock().unwrap().is_empty());

    let whole = cut + &list_lines(8..9) + &lines(&["z"]);
    let records = import(&whole, &memory, "", true).await.unwrap();
    assert_eq!((records, memory.keys()), (3, vec!["a".to_owned(), "z".to_owned()]));
    let parts = memory.typed.lock().unwrap().clone();
    assert_eq!(parts.iter().map(|part| part.more).collect::<Vec<_>>(), [true, true, false]);
    let names = parts.into_iter().flat_map(|part| part.elements).map(|element| element.name);
    assert!(names.eq((0..9000).map(|number| Bytes::from(number.to_string()))));
}

#[tokio::test]
async fn a_collection_that_stays_incomplete_is_named() {
    let memory = Arc::new(Memory { refuses: Some("big"), ..Memory::default() });
    let error = import(&(lines(&["a"]) + &list_lines(0..9)), &memory, "", false).await.unwrap_err();
    assert!(
        matches!(&error, TransferError::Collection { key, line: 2, records: 1, .. } if key.contains("big")),
        "{error}"
    );
    assert_eq!(error.kind(), ErrorKind::Partial);
}

#[tokio::test]
async fn expired_records_cause_a_warning() {
    let line = |key: &str, at_ms: u64| {
        format!(r#"{{"key":"{key}","value":"1","thermoclineType":"string","expiresAtMs":{at_ms}}}"#)
    };
    let (text, memory) = (line("new", 1_900_000_000_000) + &line("old", 1_700_000_000_000), Arc::default());
    import(&text, &memory, "", false).await.unwrap();
    let warnings = memory.warnings.lock().unwrap();
    assert!(matches!(&warnings[..], [one] if one.contains("deleted: 1, first") && one.contains("old")), "{warnings:?}");
}

#[tokio::test]
async fn a_sorted_import_writes_the_last_value_of_each_key_before_a_bad_line() {
    let memory = Arc::new(Memory { sorts: true, ..Memory::default() });
    let text = lines(&["z", "a", "z", "m", "z"]);
    let error = import(&format!("{text}torn"), &memory, "", false).await.unwrap_err();
    assert!(matches!(&error, TransferError::Line { source, records: 5, .. } if source.line() == 6), "{error}");
    assert_eq!(memory.keys(), ["a", "m", "z"]);
    assert_eq!(memory.records.lock().unwrap()[&Bytes::from("z")], "4");

    memory.records.lock().unwrap().clear();
    let records = import(&(text + &lines(&["a"])), &memory, "", true).await.unwrap();
    assert_eq!((records, memory.keys()), (6, vec!["a".to_owned()]));
}

#[tokio::test]
async fn a_typed_record_and_what_follows_it_are_written_after_the_sorted_records() {
    let memory = Arc::new(Memory { sorts: true, ..Memory::default() });
    let text = lines(&["z", "a"]) + &list_lines(0..9) + &lines(&["a"]);
    assert_eq!(import(&text, &memory, "", false).await.unwrap(), 4);
    assert_eq!(memory.records.lock().unwrap()[&Bytes::from("a")], "0");
    assert_eq!(memory.typed.lock().unwrap().len(), 3);
}

const SHUFFLED: [&str; 7] = ["e", "b", "z", "d", "a", "c", "b"];

/// An empty store with the progress file of a sorted import that has written a, b and z.
async fn after_sorted_failure(sorts: bool) -> Arc<Memory> {
    let memory = Arc::new(Memory { sorts: true, refuses: Some("d"), ..Memory::default() });
    let error = import(&lines(&SHUFFLED), &memory, "", false).await.unwrap_err();
    assert!(matches!(error, TransferError::Sorted { records: 4, .. }), "{error}");
    assert_eq!(memory.keys(), ["a", "b", "z"]);
    Arc::new(Memory { sorts, directory: Arc::into_inner(memory).unwrap().directory, ..Memory::default() })
}

#[tokio::test]
async fn a_sorted_import_resumes_on_either_path_without_repeating_records() {
    for sorts in [true, false] {
        let memory = after_sorted_failure(sorts).await;
        assert_eq!(import(&(lines(&SHUFFLED) + &lines(&["z"])), &memory, "", true).await.unwrap(), 8);
        assert_eq!(memory.keys(), ["c", "d", "e", "z"]);
        assert!(memory.warnings.lock().unwrap().is_empty(), "records that are read again are no repeats");
    }
}

#[tokio::test]
async fn a_sorted_import_does_not_resume_with_a_changed_or_shorter_input() {
    let memory = after_sorted_failure(true).await;
    for text in [lines(&SHUFFLED).replace('4', "9"), lines(&SHUFFLED[..6])] {
        let error = import(&text, &memory, "", true).await.unwrap_err();
        assert!(matches!(error, TransferError::Mismatch { .. }) && memory.keys().is_empty(), "{error}");
    }
}

#[tokio::test]
async fn a_resumed_import_that_cannot_sort_writes_nothing_of_a_changed_file() {
    let changed = lines(&["e", "f", "g", "h", "i", "j"]);
    for (sorts, text) in [(false, changed.clone()), (true, changed + "torn")] {
        let memory = after_sorted_failure(sorts).await;
        let error = import(&text, &memory, "", true).await.unwrap_err();
        assert!(matches!(error, TransferError::Mismatch { .. }) && memory.keys().is_empty(), "{error}");
    }
}

#[tokio::test]
async fn a_sorted_pipe_resumes_only_by_sorting() {
    for sorts in [true, false] {
        let failed = Arc::into_inner(after_sorted_failure(sorts).await).unwrap();
        let memory = Arc::new(Memory { is_piped: true, ..failed });
        let outcome = import(&lines(&SHUFFLED), &memory, "", true).await;
        assert_eq!((outcome.is_ok(), memory.keys().len()), (sorts, if sorts { 3 } else { 0 }), "{outcome:?}");
    }
}

#[tokio::test]
async fn repeated_keys_cause_one_warning_on_either_path_even_if_the_import_stops() {
    for (sorts, tail) in [(false, ""), (true, ""), (false, "torn"), (true, "torn")] {
        let memory = Arc::new(Memory { sorts, ..Memory::default() });
        let text = lines(&["z", "b", "z", "a", "m", "c", "z", "b"]) + tail;
        assert_eq!(import(&text, &memory, "p/", false).await.ok(), tail.is_empty().then_some(8));
        let expected = r#"repeated keys, such as "p/b": at least 3 records replaced by a later one with the same key"#;
        assert_eq!(*memory.warnings.lock().unwrap(), [expected]);
    }
}

#[tokio::test]
async fn lines_of_a_collection_and_namesakes_in_other_databases_are_no_repeats() {
    let line_in = |database: u8| {
        let key = BASE64_STANDARD.encode(thermocline_structures::keys::stored(database, &Bytes::from("a")));
        format!("{{\"keyBase64\":\"{key}\",\"value\":\"1\"}}\n")
    };
    for sorts in [false, true] {
        let memory = Arc::new(Memory { sorts, ..Memory::default() });
        let text = [line_in(0), list_lines(0..9), line_in(1), line_in(2)].concat();
        assert_eq!(import(&text, &memory, "", false).await.unwrap(), 4);
        assert!(memory.warnings.lock().unwrap().is_empty());

        import(&(text + &line_in(2)), &memory, "", false).await.unwrap();
        let warnings = memory.warnings.lock().unwrap().concat();
        assert!(warnings.contains(r#""a" of database 2: at least 1 record "#), "{warnings}");
    }
}
