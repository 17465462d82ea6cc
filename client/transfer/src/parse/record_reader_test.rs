//! Files as people and crashes leave them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;
use crate::parse::Selection;

fn read(text: impl AsRef<[u8]>, format: FileFormat) -> Result<Vec<(String, String)>, LineError> {
    let mut reader = RecordReader::new(text.as_ref(), format)?;
    let mut records = Vec::new();
    while let Some(record) = reader.next_record()? {
        records.push((
            String::from_utf8_lossy(&record.key).into_owned(),
            String::from_utf8_lossy(&record.value).into_owned(),
        ));
    }
    Ok(records)
}

fn jsonl(text: impl AsRef<[u8]>) -> Result<Vec<(String, String)>, LineError> {
    read(text, FileFormat::Jsonl)
}

fn csv(text: impl AsRef<[u8]>) -> Result<Vec<(String, String)>, LineError> {
    read(text, FileFormat::Csv)
}

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

#[test]
fn json_lines_hold_text_or_base64_and_blank_lines_are_passed_over() {
    let text = "{\"key\":\"a\",\"value\":\"1\"}\n\n{\"keyBase64\":\"Yg==\",\"valueBase64\":\"Mg==\",\"version\":9}\r\n";
    assert_eq!(jsonl(text).unwrap(), [pair("a", "1"), pair("b", "2")]);
    assert_eq!(jsonl("").unwrap(), []);
}

#[test]
fn a_torn_json_line_is_named() {
    let error = jsonl("{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"va").unwrap_err();
    assert!(matches!(error, LineError::Truncated { line: 2, .. }), "{error:?}");
    let whole_without_newline = jsonl("{\"key\":\"a\",\"value\":\"1\"}").unwrap();
    assert_eq!(whole_without_newline, [pair("a", "1")]);
}

#[test]
fn a_json_line_that_is_no_record_is_named_and_says_what_is_allowed() {
    let good = "{\"key\":\"a\",\"value\":\"1\"}\n";
    for (bad_line, expected) in [
        ("nonsense\n", "one object such as"),
        ("{\"key\":\"a\"}\n", "either value or valueBase64"),
        ("{\"key\":\"a\",\"keyBase64\":\"Yg==\",\"value\":\"\"}\n", "either key or keyBase64"),
        ("{\"keyBase64\":\"!\",\"value\":\"\"}\n", "not base64"),
        ("{\"key\":\"a\",\"key\":\"b\",\"value\":1}\n", "matches both field 1 and field 2"),
        ("{\"key\":null,\"value\":1}\n", "non-empty string or a number"),
        ("{\"key\":\"a\",\"value\":NaN}\n", "line 2, column 20"),
        ("{\"key\":\"a\",\"value\":\"1\"\n", "expected `,` or `}`"),
        ("{\"key\":\"a\",\"value\":\"1\"} x\n", "text follows the object"),
        ("{\"key\":\"a\",\"value\":\"\\ud800\"}\n", "unpaired surrogate"),
    ] {
        let error = jsonl(format!("{good}{bad_line}{good}")).unwrap_err();
        assert_eq!(error.line(), 2, "{bad_line}");
        assert!(error.to_string().contains(expected), "{bad_line}: {error}");
    }
    let not_utf8 = jsonl(b"{\"key\":\"\xff\",\"value\":\"1\"}\n").unwrap_err();
    assert_eq!(not_utf8.line(), 1);
}

#[test]
fn csv_fields_may_be_quoted_over_lines_and_columns_may_be_swapped() {
    assert_eq!(csv("key,value\na,\"x,\n\"\"y\"\"\"\r\nb,2\n").unwrap(), [pair("a", "x,\n\"y\""), pair("b", "2")]);
    assert_eq!(csv("value,key\n1,a\n").unwrap(), [pair("a", "1")]);
    assert_eq!(csv("keyBase64,value\nYQ==,1\n").unwrap(), [pair("a", "1")]);
    assert_eq!(csv("").unwrap(), []);
}

/// Such files lost every second record, or all after the first carriage return, without a word.
#[test]
fn quotes_and_carriage_returns_within_a_field_are_part_of_it() {
    let expected = [pair("a", "5\" pipe"), pair("b", "6\" pipe"), pair("c", "plain")];
    assert_eq!(csv("key,value\na,5\" pipe\nb,6\" pipe\nc,plain\n").unwrap(), expected);
    assert_eq!(csv("key,value\na,5\" pipe\nb,2\n").unwrap(), [pair("a", "5\" pipe"), pair("b", "2")]);
    assert_eq!(csv("key,value\na,x\ry\r\nb,2\n").unwrap(), [pair("a", "x\ry"), pair("b", "2")]);
    let two_in_one = csv("key,value\na,x\rb,y\nc,2\n").unwrap_err();
    assert!(two_in_one.to_string().contains("3 fields"), "{two_in_one}");
}

/// Such files lost the records between two quotes, or the quotes, without a word.
#[test]
fn a_quoted_field_that_goes_on_after_its_end_is_refused_and_nothing_is_guessed() {
    for (text, ends) in [
        ("key,value\nu0,1\nu1,\"torn here\nu2,x\nu3,\"y\"\nu4,z\n", "line 5"),
        ("key,value\nu0,1\norder1,\"12\" pipe\n", "line 3"),
        ("key,value\nu0,1\na,\"1\"\rb\n", "line 3"),
    ] {
        let error = csv(text).unwrap_err();
        assert_eq!(error.line(), 3, "{text:?}");
        assert!(error.to_string().contains(ends) && error.to_string().contains("quote"), "{error}");
    }
    assert_eq!(csv("key,value\n\"a\",\"1\"\r\n\"b\",\"\"\n").unwrap(), [pair("a", "1"), pair("b", "")]);
}

#[test]
fn a_key_may_begin_with_a_byte_order_mark() {
    assert_eq!(csv("\u{feff}key,value\n\u{feff}a,1\n").unwrap(), [pair("\u{feff}a", "1")]);
}

#[test]
fn a_line_after_a_quoted_newline_has_its_true_number() {
    let error = csv("key,value\na,\"1\n2\"\nb\n").unwrap_err();
    assert_eq!(error.line(), 4, "{error}");
}

#[test]
fn a_truncated_csv_file_is_refused_with_the_cause() {
    for (last, cause) in [
        (&b"b,\"2\n"[..], "a quote is open at line 3"),
        (b"b,\"2", "a quote is open at line 3"),
        (b"b", "1 of 2 fields"),
        (b"b,2\0\0", "NUL bytes"),
        (b"b,caf\xc3", "inside a UTF-8 character"),
    ] {
        let error = csv([&b"key,value\na,1\n"[..], last].concat()).unwrap_err();
        assert!(matches!(error, LineError::Truncated { line: 3, .. }), "{error:?}");
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(csv("key,value\na,1\nb,\"2\"\0\0").unwrap_err().line(), 3);
}

#[test]
fn a_csv_line_that_is_no_record_is_named() {
    assert!(csv("a,1\n").unwrap_err().to_string().contains("key,value"));
    assert!(csv("key,value\na,1,2\n").unwrap_err().to_string().contains("3 fields"));
    assert!(csv(b"key,value\n\xff,1\n").unwrap_err().to_string().contains("keyBase64"));
}

#[test]
fn a_reader_goes_on_where_another_stopped() {
    for (format, text) in [
        (FileFormat::Jsonl, "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n"),
        (FileFormat::Jsonl, "[{\"key\":\"a\",\"value\":\"1\"},\n{\"key\":\"b\",\"value\":\"2\"}]"),
        (FileFormat::Csv, "key,value\na,\"1\n\"\nb,2\n"),
        (FileFormat::Csv, "key;value\ra;\"1\"\r\rb;2\r"),
    ] {
        let mut first = RecordReader::new(text.as_bytes(), format).unwrap();
        let mark = first.next_record().unwrap().unwrap().end;
        let rest = first.next_record().unwrap().unwrap();

        let mut second = RecordReader::new(text.as_bytes(), format).unwrap();
        assert!(second.skip_to(mark).unwrap());
        assert_eq!(second.next_record().unwrap().unwrap(), rest, "same line, same end");

        let changed = text.replace("\"1", "\"9");
        let mut other = RecordReader::new(changed.as_bytes(), format).unwrap();
        assert!(!other.skip_to(mark).unwrap(), "a changed file is noticed");
        let mut shorter = RecordReader::new(&text.as_bytes()[..12], format).unwrap();
        assert!(!shorter.skip_to(mark).unwrap(), "a shorter file is noticed");
    }
}

#[test]
fn a_byte_order_mark_before_the_first_record_is_passed_over() {
    let text = "\u{feff}{\"key\":\"a\",\"value\":\"1\"}\n\u{feff}{}\n";
    let mut reader = RecordReader::new(text.as_bytes(), FileFormat::Jsonl).unwrap();
    assert_eq!(reader.next_record().unwrap().unwrap().key, "a");
    let error = reader.next_record().unwrap_err();
    assert_eq!(error.line(), 2);
    assert!(error.to_string().contains("at column 1"), "{error}");
}

/// The records as `key=value`, and the warnings. The format is detected.
fn read_with(text: &str, options: &ReadOptions) -> Result<(Vec<String>, String), LineError> {
    let mut reader = RecordReader::with_options(text.as_bytes(), None, options)?;
    let mut records = Vec::new();
    while let Some(FileRecord { key, value, .. }) = reader.next_record()? {
        records.push(format!("{}={}", String::from_utf8_lossy(&key), String::from_utf8_lossy(&value)));
    }
    Ok((records, reader.take_warnings().join("\n")))
}

fn selecting(key: &str, value: Option<&str>) -> ReadOptions {
    let selection = Selection { key: Some(key.to_owned()), value: value.map(str::to_owned) };
    ReadOptions { selection, ..ReadOptions::default() }
}

#[test]
fn every_usual_dialect_gives_the_same_records() {
    let rows: [&[&str]; 4] = [
        &["key,value", "a,1", "b,2"],
        &["", " Key ,VALUE,", "a,1,", ",,", "  ", "\"b\",\"2\",", ","],
        &["Fruit \"colours\"", "\"autumn", "", "note,Value,\"key\"", "x,1,a", ",2,b"],
        &["\u{feff}sep=,", "Key_Base64,value", "YQ==,1", "Yg==,2"],
    ];
    for rows in rows {
        for delimiter in [",", ";", "\t", "|"] {
            for ending in ["\n", "\r\n", "\r"] {
                for last in ["", ending] {
                    let text = rows.join(ending).replace(',', delimiter) + last;
                    assert_eq!(read_with(&text, &ReadOptions::default()).unwrap().0, ["a=1", "b=2"], "{text:?}");
                }
            }
        }
    }
}

#[test]
fn every_layout_of_json_gives_the_same_records() {
    for layout in ["A\rB", "A B", "[A,B]", "\n[\r\n A,\r\n B,\r\n]\n", "[A]\n[]\n[B]", "A,\nB\n"] {
        let text = layout.replace('A', "{\n\"key\": \"a\",\n\"value\": 1}").replace('B', r#"{"Value":"2","KEY":"b"}"#);
        assert_eq!(read_with(&text, &ReadOptions::default()).unwrap().0, ["a=1", "b=2"], "{text:?}");
    }
}

#[test]
fn whatever_is_skipped_or_doubtful_causes_a_warning() {
    assert_eq!(read_with("key,value\na,1\n", &ReadOptions::default()).unwrap().1, "");
    for (text, record, warning) in [
        ("key,value\na,1", "a=1", "line 2 has no final newline"),
        ("Title\n\nkey,value\na,1\n", "a=1", "the header is in line 3"),
        ("key,value,ttl\na,1,3\n", "a=1", "not imported: \"ttl\""),
        ("{\"key\":\"a\",\"value\":1,\"ttl\":3}", "a=1", "line 1: \"ttl\""),
        ("key, value\na, 1\n", "a= 1", "--trim"),
        ("key,value\nkey,value\n", "key=value", "line 2 repeats the header"),
    ] {
        let (records, warnings) = read_with(text, &ReadOptions::default()).unwrap();
        assert_eq!(records, [record]);
        assert!(warnings.contains(warning), "{text:?}: {warnings}");
    }
}

#[test]
fn options_choose_the_delimiter_the_first_line_and_trimming() {
    let options = ReadOptions { delimiter: Some(b':'), trim: true, skip_lines: 1, ..ReadOptions::default() };
    assert_eq!(read_with("value:key\nkey:value\n a : \" 1\" \n", &options).unwrap().0, ["a= 1"]);
}

#[test]
fn a_named_key_stores_the_whole_row_unless_the_value_is_named_too() {
    for table in ["id,name,stock\n7,\"p\"\"r\",012\n", "id; name; stock;\n7; \"p\"\"r\"; 012;\n"] {
        assert_eq!(
            read_with(table, &selecting("ID", None)).unwrap().0,
            [r#"7={"id":"7","name":"p\"r","stock":"012"}"#]
        );
        assert_eq!(read_with(table, &selecting("id", Some("stock"))).unwrap().0, ["7=012"]);
    }
    assert_eq!(read_with(",id\n0,7\n", &selecting("id", None)).unwrap().0, [r#"7={"column 1":"0","id":"7"}"#]);
    let object = r#"{"id": 7.0, "stock": [1e400, "]\\"]}"#;
    assert_eq!(read_with(object, &selecting("id", None)).unwrap().0, [format!("7.0={object}")]);
}

#[test]
fn a_json_value_that_is_not_a_string_is_stored_as_its_exact_text() {
    for value in ["12345678901234567890123", "1.10", "-0", "null", "true", "[ 1,2 ]", r#"{"b":1, "a":"\u00e9"}"#] {
        assert_eq!(jsonl(format!("{{\"key\":\"a\",\"value\": {value} }}\n")).unwrap(), [pair("a", value)]);
    }
    assert_eq!(jsonl(r#"{"key":"a","keyBase64":null,"value":null,"valueBase64":"MQ=="}"#).unwrap(), [pair("a", "1")]);
}

#[test]
fn an_ambiguous_file_is_refused_with_its_line_and_the_remedy() {
    let (default, by_id) = (ReadOptions::default(), selecting("id", None));
    for (text, options, line, expected) in [
        ("Fruit, 2026\n\nid;name;stock\n7;a,b;1\n", &default, 3, r#""id", "name", "stock"; name the key with --key"#),
        ("key:value\na:1\n", &default, 1, "--delimiter"),
        ("nr,name\n7,a\n", &by_id, 1, r#"no column named "id" (--key)"#),
        ("id,a;id\n", &by_id, 1, "choose with --delimiter"),
        ("id,a,a\n", &by_id, 1, r#"two columns are named "a""#),
        ("id,name\r7,a\r,b\r", &by_id, 3, r#"the key column "id" is empty"#),
        ("id,export\nid,name,stock\n", &by_id, 2, "--skip-lines"),
        ("key,value,\na,1,5\n", &default, 2, "quote any field"),
        ("PAR1\0\0", &default, 1, "binary data"),
        ("[{\"id\":1}]", &default, 1, r#"["id"]; name the key with --key"#),
        ("[{\"id\":1},\n{\"id\":2}", &by_id, 2, "no closing bracket"),
        ("[{\"id\":1} {\"id\":2}]", &by_id, 1, "a comma or the end of the array at column 11"),
    ] {
        let error = read_with(text, options).unwrap_err();
        assert!(error.line() == line && error.to_string().contains(expected), "{text:?}: {error:?}");
    }
}

#[test]
fn endless_nesting_fields_and_records_are_refused() {
    for (start, filler, expected) in [
        ("{\"key\":\"a\",\"value\":", b'[', "nested more than 128"),
        ("{\"key\":\"", b'a', "longer than 67108864 bytes"),
        ("key,value\n", b',', "more than 65536 fields"),
        ("key,value\na,\"", b'\0', "a quote is open at line 2"),
    ] {
        let endless = start.as_bytes().chain(std::io::repeat(filler));
        let error =
            RecordReader::with_options(endless, None, &ReadOptions::default()).unwrap().next_record().unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn an_array_is_read_before_its_end_arrives() {
    let endless = br#"[{"key":"a","value":1},"#.as_slice().chain(std::io::repeat(b' '));
    assert_eq!(RecordReader::new(endless, FileFormat::Jsonl).unwrap().next_record().unwrap().unwrap().key, "a");
}
