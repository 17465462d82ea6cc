//! The database file, local operations and invalid input.

use rusqlite::Connection;
use tempfile::tempdir;

use super::value;
use crate::{Credentials, Error, Lookup, Options, Remote, Store};

#[test]
fn the_queue_and_the_device_id_survive_reopening() {
    let directory = tempdir().unwrap();
    let open = || Store::open(directory.path().join("db"), "u/", Options::default()).unwrap();
    let id = open().device_id().to_owned();
    open().write(&[(b"", Some(b"")), (b"gone", None)]).unwrap();
    let store = open();
    assert_eq!((store.get("").unwrap(), store.get("gone").unwrap()), (value(""), Lookup::Absent));
    assert_eq!((store.device_id(), store.statistics().unwrap().queued), (id.as_str(), 2));
}

#[test]
fn an_unusable_file_is_refused_with_the_reason() {
    let directory = tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let open = |name: &str, prefix: &str| Store::open(path(name), prefix, Options::default());
    let refused = |name: &str, reason: &str| {
        let message = open(name, "ada/").unwrap_err().to_string();
        assert!(message.contains(reason), "{message}");
    };
    for _ in ["created", "reopened"] {
        let _open = open("db", "bob/").unwrap();
        refused("db", "already open");
    }
    refused("db", "holds the prefix \"bob/\"");
    Connection::open(path("db")).unwrap().pragma_update(None, "user_version", 2).unwrap();
    refused("db", "has format 2");
    Connection::open(path("other")).unwrap().execute_batch("CREATE TABLE t (x)").unwrap();
    refused("other", "another application");
    std::fs::write(path("text"), "some notes\n".repeat(100)).unwrap();
    refused("text", "not a SQLite database");
}

#[test]
fn an_invalid_change_fails_its_whole_transaction() {
    let store = Store::open(":memory:", "u/", Options::default()).unwrap();
    for (key, value) in [(vec![0xff; 8], vec![]), (vec![1; 4095], vec![]), (vec![1], vec![0; (8 << 20) + 1])] {
        let result = store.write(&[(b"fine", Some(b"v")), (&key, Some(&value))]);
        assert!(matches!(result, Err(Error::InvalidArgument(_))));
    }
    assert_eq!(store.statistics().unwrap().queued, 0);
}

#[test]
fn scans_page_within_their_prefix_and_skip_deletes() {
    let store = Store::open(":memory:", "u/", Options::default()).unwrap();
    ["a", "n1", "n2", "n3", "n4", "o"].iter().for_each(|key| store.put(key, "v").unwrap());
    assert!(store.compare_and_swap("n2", Some(b"v"), None).unwrap());
    assert!(!store.compare_and_swap("n3", Some(b"other"), None).unwrap());
    assert_eq!(store.scan("n", None, 2).unwrap(), [("n1".into(), value("v")), ("n3".into(), value("v"))]);
    assert_eq!(store.scan("n", Some(b"n3"), 2).unwrap(), [("n4".into(), value("v"))]);
}

#[tokio::test]
async fn invalid_endpoints_are_refused() {
    for endpoints in [&[][..], &["127.0.0.1"], &["http://127.0.0.1:7400"], &["127.0.0.1:70000"]] {
        assert!(matches!(Remote::new(endpoints, &Credentials::default()), Err(Error::InvalidArgument(_))));
    }
}
