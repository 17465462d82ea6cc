//! Requests to S3 or a directory, with retries, and with errors that are safe to show.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ListResult, ObjectMeta, ObjectStore, ObjectStoreExt};
use thermocline_security::HandshakeError;

use crate::error::{Error, Result, chain, unless_damaged};
use crate::location::{Location, S3Access};
use crate::progress::{Failure, Monitor};

const WRONG_REGION: &str = "the bucket is in another region; set `region` in the manifest, or --s3-region";

pub(crate) struct Store {
    client: Box<dyn ObjectStore>,
    client_without_checksums: Box<dyn ObjectStore>,
    sends_checksums: AtomicBool,
    is_anonymous: bool,
    pub location: Location,
    pub monitor: Monitor,
}

impl Store {
    pub(crate) fn open(location: Location, access: &S3Access, monitor: Monitor) -> Result<Self> {
        access.check()?;
        let failed = |error| {
            let source = std::io::Error::other(chain(&error));
            Error::Store { attempt: "open", object: location.to_string(), source }
        };
        let [client, client_without_checksums] = location.clients(access).map_err(failed)?;
        let (sends_checksums, is_anonymous) = (AtomicBool::new(true), access.is_anonymous());
        Ok(Self { client, client_without_checksums, sends_checksums, is_anonymous, location, monitor })
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}/{path}", self.location)
    }

    pub(crate) async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let at = &Path::from(path);
        self.request("write", path, || self.upload(at, &bytes)).await
    }

    /// Object Lock requires a checksum header, and some S3-compatible servers refuse one. After a refusal this tries the other
    /// form, and keeps to it if it works.
    async fn upload(&self, at: &Path, bytes: &Bytes) -> object_store::Result<()> {
        let send = |with_checksum: bool| async move {
            let client = if with_checksum { &self.client } else { &self.client_without_checksums };
            client.put(at, bytes.clone().into()).await.map(drop)
        };
        let with_checksum = self.sends_checksums.load(Ordering::Relaxed);
        let refusal = match send(with_checksum).await {
            Err(error) if may_be_about_a_header(&chain(&error)) => error,
            outcome => return outcome,
        };
        send(!with_checksum).await.map_err(|error| if diagnose(&chain(&error)).1 { error } else { refusal })?;
        self.sends_checksums.store(!with_checksum, Ordering::Relaxed);
        Ok(())
    }

    /// An object of more than `max_bytes` is damaged, and is not read.
    pub(crate) async fn get(&self, path: &str, max_bytes: u64) -> Result<Bytes> {
        let at = &Path::from(path);
        let read = || async move {
            Ok(match found(self.client.get(at).await)? {
                None => Err(Error::Missing(self.url(path))),
                Some(object) if object.meta.size > max_bytes => {
                    Err(Error::Damaged { object: self.url(path), problem: format!("it has over {max_bytes} bytes") })
                }
                Some(object) => Ok(object.bytes().await?),
            })
        };
        self.request("read", path, read).await?
    }

    pub(crate) async fn head(&self, path: &str) -> Result<Option<ObjectMeta>> {
        let at = &Path::from(path);
        self.request("look up", path, || async move { found(self.client.head(at).await) }).await
    }

    /// The size of a non-empty object; `None` if it is missing or archived. Reads one byte, because HEAD succeeds in Glacier.
    pub(crate) async fn readable_size(&self, path: &str) -> Result<Option<u64>> {
        let at = &Path::from(path);
        let read = || async move {
            let first_byte = GetOptions { range: Some(GetRange::Bounded(0..1)), ..GetOptions::default() };
            match found(self.client.get_opts(at, first_byte).await) {
                Ok(Some(object)) => {
                    let size = object.meta.size;
                    // An unread body would close the connection.
                    object.bytes().await.map(|_| Some(size))
                }
                Ok(None) => Ok(None),
                // An empty object has no first byte.
                Err(_) if self.client.head(at).await.is_ok_and(|object| object.size == 0) => Ok(None),
                Err(error) => Err(error),
            }
        };
        Ok(unless_damaged(self.request("look up", path, read).await)?.flatten())
    }

    /// The time of the last write, on the repository's clock.
    pub(crate) async fn modified(&self, path: &str) -> Result<SystemTime> {
        Ok(self.head(path).await?.ok_or_else(|| Error::Missing(self.url(path)))?.last_modified.into())
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<()> {
        let at = &Path::from(path);
        self.request("delete", path, || async move { found(self.client.delete(at).await) }).await.map(drop)
    }

    /// The direct children of a directory.
    pub(crate) async fn list(&self, path: &str) -> Result<ListResult> {
        let at = &Path::from(path);
        self.request("list", path, || self.client.list_with_delimiter(Some(at))).await
    }

    /// Up to `limit` matching objects at any depth under a directory. The others take no memory.
    pub(crate) async fn find(
        &self,
        directory: &Path,
        limit: usize,
        matches: &(impl Fn(&ObjectMeta) -> bool + Sync),
    ) -> Result<Vec<ObjectMeta>> {
        let list = || async move {
            let (mut objects, mut matching) = (self.client.list(Some(directory)), Vec::new());
            while matching.len() < limit {
                let Some(object) = objects.try_next().await? else { break };
                if matches(&object) {
                    matching.push(object);
                }
            }
            Ok::<_, object_store::Error>(matching)
        };
        self.request("list", directory.as_ref(), list).await
    }

    async fn request<T, Sent>(&self, attempt: &'static str, path: &str, send: impl Fn() -> Sent) -> Result<T>
    where
        Sent: Future<Output = object_store::Result<T>>,
    {
        let failure = |error: object_store::Error| {
            let (mut cause, may_pass) = match HandshakeError::find(&error) {
                Some(handshake) => (handshake.to_string(), !handshake.is_about_certificate()),
                None => diagnose(&chain(&error)),
            };
            if cause.ends_with(" InvalidObjectState") {
                return Failure::Permanent(Error::Archived(self.url(path)));
            }
            if self.is_anonymous && cause.contains("HTTP 403") {
                cause.push_str(
                    "; the request was unsigned, because no access key or web identity applies to this repository",
                );
            }
            let error = Error::Store { attempt, object: self.url(path), source: std::io::Error::other(cause) };
            if may_pass && self.location.directory().is_none() {
                Failure::Transient(error)
            } else {
                Failure::Permanent(error)
            }
        };
        self.monitor.retry(|| async { send().await.map_err(failure) }).await
    }
}

fn found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// The HTTP status and the S3 error code, which the client exposes only in its text.
///
/// Nothing else of a response body is kept: AWS repeats the access key and the session token there.
fn response_in(text: &str) -> Option<(u16, String)> {
    let (_, response) = text.split_once("status code: ").or_else(|| text.split_once("error response: "))?;
    let status = response.get(..3).and_then(|digits| digits.parse().ok()).unwrap_or(500);
    let code = response.split_once("<Code>").map_or("", |(_, rest)| rest);
    Some((status, code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()))
}

/// The client hides the URL only of STS requests, where it contains the token.
fn is_from_sts(text: &str) -> bool {
    text.contains("POST REDACTED")
}

/// Whether an S3 error code says that the request was cut off or corrupted on its way.
fn is_transmission_error(code: &str) -> bool {
    matches!(code, "RequestTimeout" | "BadDigest" | "XAmzContentChecksumMismatch" | "XAmzContentSHA256Mismatch")
}

fn may_be_about_a_header(text: &str) -> bool {
    !is_from_sts(text)
        && response_in(text)
            .is_some_and(|(status, code)| matches!(status, 400 | 403 | 501) && !is_transmission_error(&code))
}

/// The cause to show, and whether a retry may succeed.
fn diagnose(text: &str) -> (String, bool) {
    let Some((status, code)) = response_in(text) else {
        if text.contains("redirect without LOCATION") {
            return (WRONG_REGION.to_owned(), false);
        }
        return (text.replace("POST REDACTED", "the STS request"), !text.contains("Failed to read token file"));
    };
    let server = if is_from_sts(text) { "cannot assume the role: STS" } else { "the server" };
    let cause = format!("{server} responded with HTTP {status} {code}").trim_end().to_owned();
    if status == 301 || matches!(code.as_str(), "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") {
        return (format!("{cause}: {WRONG_REGION}"), false);
    }
    (
        cause,
        matches!(status, 408 | 409 | 429 | 500..)
            || is_transmission_error(&code)
            || matches!(code.as_str(), "IDPCommunicationError" | "Throttling"),
    )
}

#[cfg(test)]
#[path = "store_test.rs"]
mod mock_server_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_backup_store_keeps_only_the_code_of_a_response() {
        let body = "<Error><Code>InvalidAccessKeyId</Code><AWSAccessKeyId>AKIAEXAMPLE</AWSAccessKeyId></Error>";
        let refused = diagnose(&format!("Server returned non-2xx status code: 403 Forbidden: {body}"));
        assert_eq!(refused, ("the server responded with HTTP 403 InvalidAccessKeyId".to_owned(), false));
        assert!(diagnose("Server returned non-2xx status code: 503 Service Unavailable: ").1);
    }
}
