//! `authority scan`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use thermocline_authority_client::validation::MAX_VERSIONS;
use thermocline_authority_client::{Change, Client, Error, ScanQuery};

use super::failed;
use super::versions::Version;
use crate::ExitCode;
use crate::cli::HeightScan;
use crate::command::{Ended, key_range};
use crate::context::{Context, typed_bytes};
use crate::output::{TextOrBase64, printable};

/// A listing ends with a cursor once it holds this much.
const MAX_BYTES: usize = 64 << 20;

#[derive(Debug, Serialize)]
struct Listing {
    height: u64,
    records: Vec<Record>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(flatten)]
    version: Version,
}

pub(super) async fn run(context: &Context, client: &Client, arguments: &HeightScan) -> Ended {
    let range = key_range::selected(&arguments.range, arguments.base64)?;
    let query = ScanQuery {
        start: range.start().clone(),
        end: range.end().clone(),
        height: arguments.height.unwrap_or(0),
        cursor: typed_bytes(arguments.cursor.as_deref().unwrap_or_default(), true, "cursor")?.into(),
        limit: 0,
    };
    let listing = list(client, query, arguments.limit as usize).await.map_err(failed)?;
    context.printer.print(&listing, |listing| {
        context
            .printer
            .table(&["KEY", "VERSION", "EXPIRES", "VALUE"], listing.records.iter().map(Record::row).collect())
    })?;
    context.printer.remark(&match &listing.cursor {
        Some(cursor) => format!("to continue, pass --height {} --cursor {cursor}", listing.height),
        None => format!("at height {}", listing.height),
    });
    Ok(ExitCode::Success)
}

async fn list(client: &Client, mut query: ScanQuery, limit: usize) -> Result<Listing, Error> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    loop {
        query.limit = (limit - records.len()).min(MAX_VERSIONS) as u32;
        let page = client.scan(query.clone()).await?;
        bytes += page.records.iter().map(|one| size_of::<Record>() + one.key.len() + one.value.len()).sum::<usize>();
        records.extend(page.records.iter().map(Record::new));
        if page.next.is_empty() || records.len() >= limit || bytes >= MAX_BYTES {
            let cursor = (!page.next.is_empty()).then(|| STANDARD.encode(&page.next));
            return Ok(Listing { height: page.height, records, cursor });
        }
        (query.height, query.cursor) = (page.height, page.next);
    }
}

impl Record {
    fn new(change: &Change) -> Self {
        let (key, key_base64) = TextOrBase64::of(&change.key).fields();
        Self { key, key_base64, version: Version::new(change) }
    }

    fn row(&self) -> Vec<String> {
        let binary = || self.key_base64.as_ref().map(|encoded| format!("base64:{encoded}"));
        let [version, _, expiry, value] = self.version.row();
        vec![printable(&self.key.clone().or_else(binary).unwrap_or_default()), version, expiry, value]
    }
}
