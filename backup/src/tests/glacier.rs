//! Backups to a mock of S3 whose objects move to Glacier, where HEAD succeeds and GET fails.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

/// For each path, the content and whether it is archived.
type Bucket = BTreeMap<String, (Vec<u8>, bool)>;

fn respond(bucket: &mut Bucket, head: &str, body: Vec<u8>) -> Vec<u8> {
    let words: Vec<&str> = head.split(' ').collect();
    let (method, path, mut headers) = (words[0], words[1], "etag: \"1\"\r\nconnection: close".to_owned());
    if method == "PUT" {
        bucket.insert(path.to_owned(), (body, false));
    }
    let (status, body): (u16, &[u8]) = match (method, bucket.get(path)) {
        ("PUT", _) => (200, b""),
        (_, None) => (404, b""),
        ("GET", Some((_, true))) => (403, b"<Error><Code>InvalidObjectState</Code></Error>"),
        (_, Some((content, _))) if head.contains("range: bytes=0-0") => {
            headers += &format!("\r\ncontent-range: bytes 0-0/{}", content.len());
            (206, &content[..1])
        }
        (_, Some((content, _))) => (200, content),
    };
    let head = format!("HTTP/1.1 {status} Mock\r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len());
    [head.as_bytes(), if method == "HEAD" { &[] } else { body }].concat()
}

async fn serve(bucket: Arc<Mutex<Bucket>>) -> Repository {
    let (listener, mut access) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), S3Access::default());
    access.endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let bucket = Arc::clone(&bucket);
            tokio::spawn(async move {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await? > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                stream.read_exact(&mut body).await?;
                let response = if head.is_empty() { Vec::new() } else { respond(&mut bucket.lock(), &head, body) };
                stream.write_all(&response).await
            });
        }
    });
    Repository::open("s3://bucket".parse().unwrap(), &access, None, Monitor::new(Duration::ZERO)).unwrap()
}

#[tokio::test]
async fn a_backup_depends_on_no_archived_object() {
    // Lifecycle rules skip small objects by default, which leaves the index readable.
    for archived_from_bytes in [0, 10_000] {
        // The chunk is unchanged, has an unchanged patch, or has changed.
        for seeds in [[0, 0, 0], [0, 1, 1], [0, 0, 1]] {
            let bucket = Arc::<Mutex<Bucket>>::default();
            let (repository, mut previous) = (serve(Arc::clone(&bucket)).await, Vec::new());
            for (round, seed) in seeds.into_iter().enumerate() {
                for (content, is_archived) in bucket.lock().values_mut() {
                    *is_archived = round == 2 && content.len() >= archived_from_bytes;
                }
                let mut data = records(20, 0);
                data.extend([record(2, seed)]);
                let image = Image::new(&repository, write(&repository, 1, previous, &data).await);
                image.verify_heat().await.unwrap();
                let found = image.records(ranges::all()).try_concat().await.unwrap();
                assert!(found.iter().eq(data.values()), "{archived_from_bytes}, {seeds:?}");
                previous = image.manifest.shards;
            }
        }
    }
}
