//! The options of import and export, and binary key ranges, through the binary.

use std::{fs, io::Write};

use crate::command_line::Cluster;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn a_table_is_refused_until_its_key_is_named() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("table.csv");
    let path = file.to_str().unwrap();
    fs::write(&file, "id;name\n7;pear\n;\n8;plum").unwrap();
    let refused = cluster.run(&["import", path]).await;
    assert!(refused.code == 6 && refused.stderr.contains(r#""id", "name"; name the key with --key"#), "{refused:?}");

    let imported = cluster.run(&["import", path, "--key", "id", "--prefix", "p/"]).await;
    assert!(imported.code == 0 && imported.stderr.contains("warning: line 4 has no final newline"), "{imported:?}");
    assert_eq!(cluster.run(&["import", path, "--key", "name", "--value", "id", "--delimiter", ";"]).await.code, 0);
    let expected = "p/7\t{\"id\":\"7\",\"name\":\"pear\"}\np/8\t{\"id\":\"8\",\"name\":\"plum\"}\npear\t7\nplum\t8\n";
    assert_eq!(cluster.run(&["scan"]).await.stdout, expected);
}

#[tokio::test]
async fn a_compressed_file_is_resumed_after_truncation_and_with_its_encoding() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("fruit.csv.gz");
    let path = file.to_str().unwrap();
    let (first, second) = (gzip(b"key,value\na,1\n"), gzip(b"b,2\nc,caf\xe9\n"));
    fs::write(&file, [&first[..], &second[..5]].concat()).unwrap();
    let cut = cluster.run(&["import", path]).await;
    assert!(cut.code == 6 && cut.stderr.contains("line 3") && cut.stderr.contains("gzip data is truncated"), "{cut:?}");

    fs::write(&file, [first, second].concat()).unwrap();
    cluster.run(&["put", "a", "newer"]).await;
    let legacy = cluster.run(&["import", path, "--resume"]).await;
    assert!(legacy.code == 6 && legacy.stderr.contains("line 4") && legacy.stderr.contains("--encoding"), "{legacy:?}");
    assert_eq!(
        cluster.run(&["import", path, "--resume", "--key", "value"]).await.code,
        2,
        "other records would follow"
    );
    let resumed = cluster.run(&["import", path, "--resume", "--encoding", "windows-1252"]).await;
    assert!(resumed.code == 0 && resumed.stdout.starts_with("3 records"), "{resumed:?}");
    assert_eq!(cluster.run(&["scan"]).await.stdout, "a\tnewer\nb\t2\nc\tcafé\n");
}

#[tokio::test]
async fn plain_csv_warns_of_formulas_and_a_spreadsheet_export_escapes_them() {
    let cluster = Cluster::start().await;
    cluster.run(&["put", "@a", "=1+1"]).await;
    cluster.run(&["put", "b", "-5"]).await;
    let plain = cluster.run(&["export", "--format", "csv"]).await;
    assert_eq!((plain.code, plain.stdout.as_str()), (0, "key,value\n@a,=1+1\nb,-5\n"));
    assert!(plain.stderr.contains("2 of the cells") && plain.stderr.contains("--spreadsheet"), "{plain:?}");
    let safe = cluster.run(&["export", "--spreadsheet"]).await;
    assert_eq!(safe.stdout, "\u{feff}key,value\n\"'@a\",\"'=1+1\"\n\"b\",\"-5\"\n");
    assert_eq!((safe.code, safe.stderr.as_str()), (0, ""));
    assert_eq!(cluster.run(&["export", "--spreadsheet", "--format", "jsonl"]).await.code, 2);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("report.json");
    assert_eq!(cluster.run(&["export", "--spreadsheet", file.to_str().unwrap()]).await.code, 2);
}

#[tokio::test]
async fn an_export_is_resumed_after_a_key_of_the_maximum_length() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    let longest = "a".repeat(thermocline_proto::MAX_KEY_BYTES);
    cluster.run(&["put", &longest, "1"]).await;
    cluster.run(&["put", "ab", "2"]).await;
    let exported = format!("key,value\n{longest},1\n");
    fs::write(directory.path().join("out.csv.partial"), &exported).unwrap();
    let file = directory.path().join("out.csv");
    let resumed = cluster.run(&["export", "--resume", file.to_str().unwrap()]).await;
    assert!(resumed.code == 0 && resumed.stdout.starts_with("1 record exported"), "{resumed:?}");
    assert_eq!(fs::read_to_string(file).unwrap(), format!("{exported}ab,2\n"));
}

#[tokio::test]
async fn empty_keys_under_a_prefix_cause_one_warning() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    for (name, text) in [("a.csv", "key,value\n,1\n,2\n"), ("a.jsonl", "\n{\"key\":\"\",\"value\":\"2\"}\n")] {
        let file = directory.path().join(name);
        fs::write(&file, text).unwrap();
        let imported = cluster.run(&["import", file.to_str().unwrap(), "--prefix", name]).await;
        assert!(imported.code == 0 && imported.stderr.starts_with("warning: line 2 has an empty key"), "{imported:?}");
        let repeats = usize::from(name == "a.csv");
        assert_eq!(imported.stderr.matches("warning: repeated keys").count(), repeats, "{imported:?}");
        assert_eq!(imported.stderr.lines().count(), 1 + repeats, "{imported:?}");
    }
    assert_eq!(cluster.run(&["scan"]).await.stdout, "a.csv\t2\na.jsonl\t2\n");
}

#[tokio::test]
async fn prefixes_and_ranges_may_be_binary() {
    let (cluster, directory) = (Cluster::start().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("records.csv");
    fs::write(&file, "key,value\na,1\n").unwrap();
    // The bytes FD, FE and FF.
    for prefix in ["/Q==", "/g==", "/w=="] {
        assert_eq!(cluster.run(&["import", file.to_str().unwrap(), "--prefix-base64", prefix]).await.code, 0);
    }
    for range in [&["--prefix", "/g=="][..], &["--start", "/g==", "--end", "/w=="]] {
        assert_eq!(cluster.run(&[&["scan", "--base64"], range].concat()).await.stdout, "base64:/mE=\t1\n");
        let exported = cluster.run(&[&["export", "--base64-range"], range].concat()).await;
        assert_eq!(exported.stdout, "{\"keyBase64\":\"/mE=\",\"value\":\"1\"}\n");
    }
    let text_bounds = cluster.run(&["export", "--format", "csv", "--base64", "--prefix", "/g=="]).await;
    assert_eq!(text_bounds.stdout, "keyBase64,valueBase64\n");
    for command in [&["scan"][..], &["move", "--to", "cold"]] {
        let refused = cluster.run(&[command, &["--base64", "--start", "!"]].concat()).await;
        assert!(refused.code == 2 && refused.stderr.contains("start key is not base64"), "{refused:?}");
    }
}
