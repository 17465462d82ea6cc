//! `watch`: prints the changes of a key range until it is interrupted.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::Serialize;
use thermocline_client::{Change, KeyRange, Record, WatchBatch, WatchOptions};

use super::{Ended, key_range, scan::shown};
use crate::{
    CommandError, ExitCode,
    cli::WatchArguments,
    context::{Context, typed_bytes},
    interrupt,
    output::{Format, RecordView, TextField, record_view},
};

/// One line of JSON, or one YAML document.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Event {
    Put {
        #[serde(flatten)]
        record: RecordView,
        #[serde(skip_serializing_if = "Option::is_none")]
        expires_at_ms: Option<u64>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        collection: bool,
    },
    Delete(RecordView),
    DeleteRange {
        start: TextField,
        end: TextField,
        version: u64,
    },
    Snapshot {
        start: TextField,
        end: TextField,
    },
    Checkpoint {
        resume_token: String,
    },
}

pub(super) async fn run(context: &Context, arguments: &WatchArguments) -> Ended {
    let options = WatchOptions::range(&key_range::selected(&arguments.range, arguments.base64)?)
        .resume(typed_bytes(arguments.resume.as_deref().unwrap_or_default(), true, "resume token")?)
        .snapshot(arguments.snapshot)
        .keys_only(arguments.keys_only);
    let mut watch = context.connect_to_read(None).await?.watch(options)?;
    let (interrupt, mut token) = (interrupt::listen(String::new, String::new)?, Bytes::new());
    let ended = loop {
        let batch = tokio::select! {
            () = interrupt.clone().wait() => break Ok(ExitCode::Interrupted),
            batch = watch.next_batch() => match batch {
                Ok(batch) => batch,
                Err(error) => break Err(error.into()),
            },
        };
        if batch.resume_token != token || batch.snapshot.is_some() {
            context.printer.text(&render(context.printer.format, &batch, !arguments.keys_only)?)?;
            token = batch.resume_token;
        }
        if arguments.once && batch.complete_at.is_some() {
            break Ok(ExitCode::Success);
        }
    };
    if !token.is_empty() {
        context.printer.remark(&format!("Continue with --resume {}", BASE64_STANDARD.encode(token)));
    }
    ended
}

fn render(format: Format, batch: &WatchBatch, with_values: bool) -> Result<String, CommandError> {
    if format == Format::Table {
        let page = batch.snapshot.iter().map(|range| format!("SNAPSHOT\t{}\n", bounds(range)));
        return Ok(page.chain(batch.changes.iter().filter_map(|change| line(change, with_values))).collect());
    }
    let page =
        |range: &KeyRange| Event::Snapshot { start: TextField::of(range.start()), end: TextField::of(range.end()) };
    let changes = batch.changes.iter().filter_map(|change| event(change, with_values));
    let checkpoint = Event::Checkpoint { resume_token: BASE64_STANDARD.encode(&batch.resume_token) };
    batch.snapshot.iter().map(page).chain(changes).chain([checkpoint]).map(|event| encode(format, &event)).collect()
}

fn encode(format: Format, event: &Event) -> Result<String, CommandError> {
    if format == Format::Yaml {
        serde_yaml::to_string(event)
            .map(|text| format!("---\n{text}"))
            .map_err(|error| CommandError::Encode(error.into()))
    } else {
        serde_json::to_string(event).map(|text| text + "\n").map_err(|error| CommandError::Encode(error.into()))
    }
}

fn event(change: &Change, with_value: bool) -> Option<Event> {
    Some(match change {
        Change::Put { record, expires_at_ms, is_collection, .. } => Event::Put {
            record: record_view(record, with_value, true),
            expires_at_ms: *expires_at_ms,
            collection: *is_collection,
        },
        Change::Delete { key, version } => Event::Delete(record_view(
            &Record { key: key.clone(), value: Bytes::new(), version: *version },
            false,
            true,
        )),
        Change::DeleteRange { range, version } => Event::DeleteRange {
            start: TextField::of(range.start()),
            end: TextField::of(range.end()),
            version: *version,
        },
        _ => return None,
    })
}

fn line(change: &Change, with_value: bool) -> Option<String> {
    Some(match change {
        Change::Put { record, .. } if with_value => format!("PUT\t{}\t{}\n", shown(&record.key), shown(&record.value)),
        Change::Put { record, .. } => format!("PUT\t{}\n", shown(&record.key)),
        Change::Delete { key, .. } => format!("DELETE\t{}\n", shown(key)),
        Change::DeleteRange { range, .. } => format!("DELETE-RANGE\t{}\n", bounds(range)),
        _ => return None,
    })
}

fn bounds(range: &KeyRange) -> String {
    format!("{}\t{}", shown(range.start()), shown(range.end()))
}
