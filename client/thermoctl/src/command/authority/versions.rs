//! `authority get` and `authority history`.

use std::io::IsTerminal;

use bytes::Bytes;
use jiff::Timestamp;
use serde::Serialize;
use thermocline_authority_client::validation::MAX_VERSIONS;
use thermocline_authority_client::{Change, ChangeKind, Client, Error, is_lost};
use thermocline_client::DisplayKey;
use thermocline_proto::v1::RecordType;
use thermocline_structures::string;

use super::failed;
use crate::cli::VersionedKey;
use crate::command::Ended;
use crate::context::{Context, typed_bytes};
use crate::output::{TextOrBase64, printable, printable_lines};
use crate::{CommandError, ExitCode};

const LOST: &str = "lost";
const COLLECTION: &str = "the key is a Redis collection or a string over 8 MiB, and this is its internal encoding, which may lack its elements";

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Version {
    version: u64,
    change: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Timestamp>,
    /// Whether the value is the internal encoding of a Redis collection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    collection: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct History {
    versions: Vec<Version>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gaps: Vec<Gap>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pruned_below: Option<u64>,
}

/// Both bounds are exclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Gap {
    after: u64,
    before: u64,
}

pub(super) async fn get(context: &Context, client: &Client, arguments: &VersionedKey) -> Ended {
    let key = Bytes::from(typed_bytes(&arguments.key, arguments.base64, "key")?);
    let found = client.get(key.clone(), arguments.at).await.map_err(failed)?;
    let found = found.ok_or_else(|| missing(&key, arguments.at))?;
    if let Some(length) = large_string_length(&found) {
        return Err(CommandError::Fleet {
            attempted: format!("reading the key {}", DisplayKey(&key)),
            detail: format!(
                "it holds a Redis string of {length} bytes, which exceeds the limit of 8 MiB of this command; \
                 read it through the Redis port, or restore it from the archive"
            ),
            code: ExitCode::Failed,
        });
    }
    let version = Version::new(&found);
    if version.collection {
        context.printer.warn(COLLECTION);
    }
    let is_terminal = std::io::stdout().is_terminal();
    context
        .printer
        .print(&version, |version| if is_terminal { printable_lines(&version.text()) } else { version.text() })?;
    if let Some(time) = version.expires_at {
        context.printer.remark(&format!("its expiry time is {time}"));
    }
    Ok(ExitCode::Success)
}

pub(super) async fn history(context: &Context, client: &Client, arguments: &VersionedKey, limit: u32) -> Ended {
    let key = Bytes::from(typed_bytes(&arguments.key, arguments.base64, "key")?);
    let (mut versions, mut gaps, mut next) = (Vec::new(), Vec::new(), Some(arguments.at.unwrap_or(u64::MAX)));
    let mut pruned_below = None;
    while let Some(max_version) = next
        && versions.len() < limit as usize
    {
        let count = (limit as usize - versions.len()).min(MAX_VERSIONS);
        let page = client.history_with_gaps(key.clone(), max_version, count as u32).await.map_err(failed)?;
        next = page.changes.last().and_then(|oldest| oldest.version.checked_sub(1));
        pruned_below = Some(page.pruned_below).filter(|version| *version > 0);
        versions.extend(page.changes.iter().map(Version::new));
        gaps.extend(page.gaps.iter().map(|gap| Gap { after: gap.after, before: gap.before }));
    }
    gaps.dedup();
    for Gap { after, before } in &gaps {
        let range =
            if *before == u64::MAX { format!("after {after}") } else { format!("between {after} and {before}") };
        context.printer.warn(&format!("the history has a gap: versions {range} may be missing"));
    }
    if let Some(below) = pruned_below {
        if arguments.at.is_some_and(|version| version < below) {
            return Err(failed(Error::Pruned { below }));
        }
        context.printer.warn(&format!("any versions before {below} were pruned"));
    }
    if versions.is_empty() {
        return Err(missing(&key, arguments.at));
    }
    if versions.iter().any(|version| version.collection) {
        context.printer.warn(COLLECTION);
    }
    context.printer.print(&History { versions, gaps, pruned_below }, |history| {
        context.printer.table(
            &["VERSION", "CHANGE", "EXPIRES", "VALUE"],
            history.versions.iter().map(|one| one.row().into()).collect(),
        )
    })?;
    Ok(ExitCode::Success)
}

/// The archive has such a string as a head and chunks.
fn large_string_length(change: &Change) -> Option<usize> {
    let head = string::Head::decode(&change.value).filter(|_| change.r#type() == RecordType::Collection);
    head.filter(string::Head::is_large).map(|head| head.length())
}

fn missing(key: &[u8], version: Option<u64>) -> CommandError {
    let at = version.map(|version| format!(" at version {version}")).unwrap_or_default();
    CommandError::NotFound(format!("the key {} does not exist in the Authority layer{at}", DisplayKey(key)))
}

impl Version {
    pub(super) fn new(change: &Change) -> Self {
        let is_put = change.kind() == ChangeKind::Put;
        let (value, value_base64) = if is_put { TextOrBase64::of(&change.value).fields() } else { (None, None) };
        let expiry = i64::try_from(change.expires_at_ms).ok().filter(|millis| *millis > 0);
        let expires_at = expiry.and_then(|millis| Timestamp::from_millisecond(millis).ok());
        let (version, collection) = (change.version, is_put && change.r#type() == RecordType::Collection);
        let change = if is_put {
            "put"
        } else if is_lost(change) {
            LOST
        } else {
            "delete"
        };
        Self { version, change, value, value_base64, expires_at, collection }
    }

    fn text(&self) -> String {
        if self.change == LOST {
            return format!("({LOST})");
        }
        let binary = || self.value_base64.as_ref().map(|encoded| format!("base64:{encoded}"));
        self.value.clone().or_else(binary).unwrap_or_default()
    }

    pub(super) fn row(&self) -> [String; 4] {
        let expiry = self.expires_at.map(|time| time.to_string()).unwrap_or_default();
        [self.version.to_string(), self.change.to_owned(), expiry, printable(&self.text())]
    }
}
