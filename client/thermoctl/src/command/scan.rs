//! `scan`: lists records as they come; nothing is held back until the end.

use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use thermocline_client::{Client, Error as ClientError, Record, ScanOptions};

use super::{Ended, key_range};
use crate::{
    CommandError, ExitCode,
    args::{ScanArguments, added::RangeOptions},
    context::Context,
    output::{CollectionView, Format, RecordView, TextOrBase64, record_view},
};

const CONCURRENT_INSPECTIONS: usize = 64;

#[derive(Debug, Serialize)]
struct View {
    #[serde(flatten)]
    record: RecordView,
    #[serde(flatten)]
    collection: Option<CollectionView>,
}

pub(super) async fn run(context: &Context, arguments: &ScanArguments, added: &RangeOptions) -> Ended {
    let range = key_range::selected(&arguments.range, added.base64)?;
    let client = context.connect_to_read(arguments.max_staleness).await?;
    let mut scan = client.scan(ScanOptions {
        start: range.start().clone(),
        end: range.end().clone(),
        reverse: arguments.reverse,
        limit: arguments.limit,
        keys_only: arguments.keys_only,
    });
    while let Some(chunk) = scan.next_chunk().await? {
        let mut text = String::new();
        let mut typed = stream::iter(chunk).map(|record| with_type(&client, record)).buffered(CONCURRENT_INSPECTIONS);
        while let Some(found) = typed.try_next().await? {
            let Some((record, collection)) = found else { continue };
            text.push_str(&line(context.printer.format, &record, collection, !arguments.keys_only)?);
        }
        context.printer.text(&text)?;
    }
    context.say_how_old(arguments.max_staleness, scan.at_most());
    Ok(ExitCode::Success)
}

/// A scan has no types, so a value that looks like the head of a collection is read again. `None` if the key is gone by then.
async fn with_type(client: &Client, record: Record) -> Result<Option<(Record, Option<CollectionView>)>, ClientError> {
    if CollectionView::of(&record.value).is_none() {
        return Ok(Some((record, None)));
    }
    Ok(Box::pin(client.inspect(record.key)).await?.map(|found| {
        let collection = CollectionView::of(&found.record.value).filter(|_| found.is_collection);
        (found.record, collection)
    }))
}

/// JSON is one record a line and YAML one document each, so that a reader may begin before the end.
fn line(
    format: Format,
    record: &Record,
    collection: Option<CollectionView>,
    with_value: bool,
) -> Result<String, CommandError> {
    let view = View { record: record_view(record, with_value, true), collection };
    match format {
        Format::Json => {
            serde_json::to_string(&view).map(|text| text + "\n").map_err(|error| CommandError::Encode(error.into()))
        }
        Format::Yaml => serde_yaml::to_string(&view)
            .map(|text| format!("---\n{text}"))
            .map_err(|error| CommandError::Encode(error.into())),
        Format::Table => {
            let key = shown(&record.key);
            Ok(match collection {
                Some(collection) => format!("{key}\t({collection})\n"),
                None if with_value => format!("{key}\t{}\n", shown(&record.value)),
                None => format!("{key}\n"),
            })
        }
    }
}

/// On one line, whatever the bytes are.
pub(super) fn shown(bytes: &[u8]) -> String {
    match TextOrBase64::of(bytes) {
        TextOrBase64::Text(text) if text.chars().any(char::is_control) => text.escape_debug().to_string(),
        TextOrBase64::Text(text) => text,
        TextOrBase64::Base64(text) => format!("base64:{text}"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_record_takes_one_line_whatever_its_bytes_are() {
        let record = Record { key: "a\tb".into(), value: vec![0xff].into(), version: 7 };
        assert_eq!(line(Format::Table, &record, None, true).unwrap(), "a\\tb\tbase64:/w==\n");
        assert_eq!(
            line(Format::Json, &record, None, true).unwrap(),
            "{\"key\":\"a\\tb\",\"valueBase64\":\"/w==\",\"version\":7}\n"
        );
        assert_eq!(line(Format::Table, &record, None, false).unwrap(), "a\\tb\n");
    }
}
