//! `get`: reads a record, or lists objects as kubectl does.
//!
//! One word serves both: what reads like a kind of object is one, unless `--key-only` says otherwise.

use std::io::{IsTerminal, Write};

use jiff::Timestamp;
use serde::Serialize;
use thermocline_client::{DisplayKey, InspectedRecord};

use super::{Ended, auxiliary::Selection, objects, reference::reference};
use crate::{
    CommandError, ExitCode,
    args::GetArguments,
    context::{Context, typed_bytes},
    output::{CollectionView, RecordView, TextOrBase64, record_view},
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct View {
    #[serde(flatten)]
    record: RecordView,
    #[serde(flatten)]
    collection: Option<CollectionView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

pub(super) async fn run(context: &Context, arguments: &GetArguments) -> Ended {
    let is_key = arguments.key_only || arguments.base64 || arguments.raw || arguments.max_staleness.is_some();
    // A word such as `backup/1` is a key unless the object exists, because released versions read it as one.
    if !is_key
        && let Some(selection) = Selection::parse(&arguments.key, arguments.name.as_deref())
        && (arguments.name.is_some() || selection.exists(context))
    {
        return selection.get(context);
    }
    if !is_key && let Some(reference) = reference(&arguments.key, arguments.name.as_deref())? {
        let found = objects::get(context, &reference).await;
        return found.map_err(|error| match error {
            CommandError::NotFound(what) if arguments.name.is_none() => CommandError::NotFound(format!(
                "{what}; to read the key {}, pass --key-only",
                DisplayKey(arguments.key.as_bytes())
            )),
            other => other,
        });
    }
    let key = typed_bytes(&arguments.key, arguments.base64, "key")?;
    let client = context.connect_to_read(arguments.max_staleness).await?;
    let answer = client.inspect_aged(key.clone()).await?;
    context.say_how_old(arguments.max_staleness, Some(answer.at_most));
    let Some(found) = answer.found else {
        return Err(CommandError::NotFound(format!("the key {} does not exist", DisplayKey(&key))));
    };
    if found.is_collection {
        context
            .printer
            .warn("the key is a Redis collection, and this is its internal encoding; read it with a Redis client or `thermoctl export`");
    }
    if arguments.raw {
        let mut output = std::io::stdout().lock();
        output.write_all(&found.record.value).and_then(|()| output.flush()).map_err(CommandError::output)?;
        return Ok(ExitCode::Success);
    }
    print(context, &found)
}

/// The TTL is a remark, so that standard output has only the value.
fn print(context: &Context, found: &InspectedRecord) -> Ended {
    let record = &found.record;
    let view = View {
        record: record_view(record, true, true),
        collection: CollectionView::of(&record.value).filter(|_| found.is_collection),
        expires_at: found.expires_at.and_then(|time| Timestamp::try_from(time).ok()),
        ttl_ms: found.ttl.map(|ttl| ttl.as_millis() as u64),
    };
    context.printer.print(&view, |_| match TextOrBase64::of(&record.value) {
        TextOrBase64::Text(text) if std::io::stdout().is_terminal() => harmless(&text),
        TextOrBase64::Text(text) => text,
        TextOrBase64::Base64(text) => format!("base64:{text}"),
    })?;
    if let Some(ttl) = found.ttl {
        context.printer.remark(&format!("expires in {}", humantime::format_duration(ttl)));
    }
    Ok(ExitCode::Success)
}

/// Text that gives a terminal no orders, whoever wrote it.
fn harmless(text: &str) -> String {
    let gives_orders = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    text.chars().map(|c| if gives_orders(c) { c.escape_debug().to_string() } else { c.to_string() }).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_value_gives_the_terminal_no_orders() {
        assert_eq!(super::harmless("a\tb\nc\u{1b}[31mé"), "a\tb\nc\\u{1b}[31mé");
    }
}
