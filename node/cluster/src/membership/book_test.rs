//! What a book learns, and what it keeps across a restart.
#![allow(clippy::unwrap_used)]
use super::*;

fn node(number: u64, kv: &str, revision: u64) -> NodeEntry {
    let text = str::to_owned;
    let (name, zone) = (format!("n{number}"), text("a"));
    NodeEntry { node: number, name, zone, kv: text(kv), admin: text("x:2"), peer: text("x:3"), revision }
}

#[test]
fn an_exceeded_quota_survives_a_restart() {
    use thermocline_proto::v1::PrefixRule;
    let root = tempfile::tempdir().unwrap();
    let rule = PrefixRule { name: "a".into(), prefix: "a/".into(), over_quota: true, ..PrefixRule::default() };
    Book::open(root.path(), "c", 1).unwrap().set_prefixes(PrefixMap::new(vec![rule.clone()]).unwrap()).unwrap();
    assert_eq!(Book::open(root.path(), "c", 1).unwrap().prefixes.load().rules(), [rule]);
}

#[test]
fn a_book_keeps_the_number_of_its_node_and_what_is_newest_of_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let book = Book::open(folder.path(), "c", 7).unwrap();
    book.learn(vec![node(8, "new:1", 2)], &[], 0);
    book.learn(vec![node(8, "old:1", 1)], &[], 0);
    drop(book);
    let book = Book::open(folder.path(), "c", 99).unwrap();
    assert_eq!(book.me(), NodeId(7));
    assert_eq!(book.node(NodeId(8)).unwrap().kv, "new:1");
}

#[test]
fn what_several_learn_at_once_is_kept_whole() {
    let folder = tempfile::tempdir().unwrap();
    let book = Book::open(folder.path(), "c", 7).unwrap();
    std::thread::scope(|scope| {
        for number in 8..40 {
            let book = &book;
            scope.spawn(move || book.learn(vec![node(number, "new:1", 1)], &[], 0));
        }
    });
    drop(book);
    assert_eq!(Book::open(folder.path(), "c", 7).unwrap().nodes().len(), 32);
}

#[test]
fn a_file_without_a_version_opens_and_a_feature_is_refused_until_it_is_enabled() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join(FILE), r#"{"cluster": "c", "node": 7}"#).unwrap();
    let book = Book::open(folder.path(), "c", 99).unwrap();
    let refused = tonic::Status::from(book.require(Feature::PlacementHints).unwrap_err());
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    assert!(refused.message().contains("placement-hints is not enabled"), "{refused:?}");
    book.learn_features(&features::supported());
    assert_eq!(book.require(Feature::PlacementHints), Ok(()));
}

#[test]
fn a_folder_of_another_cluster_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    drop(Book::open(folder.path(), "c", 7).unwrap());
    assert!(matches!(Book::open(folder.path(), "d", 7), Err(BookError::Foreign { .. })));
}

#[test]
fn a_node_that_moves_tells_so_with_a_newer_revision() {
    let folder = tempfile::tempdir().unwrap();
    let book = Book::open(folder.path(), "c", 7).unwrap();
    for (kv, revision) in [("a:1", 1), ("a:1", 1), ("b:1", 2)] {
        book.introduce(node(7, kv, 0));
        assert_eq!(book.node(NodeId(7)).unwrap().revision, revision);
    }
}
