//! The commands on the keys of a whole database.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_structures::keys::ranges;
use thermocline_structures::{Kind, Reply, glob_prefix, type_name};

use super::{Session, bulks, check_name, is_flush_mode, keyword, matching};
use crate::error::{Error, Result, integer};
use crate::keyspace::{Key, PAGE_RECORDS, Walk, with_names};
use crate::memory::{ALLOWANCE, ITEM_OVERHEAD};
use crate::{Failure, Permission};

const CONCURRENT_TYPE_READS: usize = 32;
const CLOSING: Error = Error::fixed("TRYAGAIN the connection is closing");
const INVALID_CURSOR: Error = Error::fixed("ERR invalid cursor");
const UNKNOWN_CURSOR: Error = Error::fixed(
    "ERR invalid cursor: it has expired, or the node that issued it has restarted or is unreachable; start again from 0",
);

struct ScanOptions<'a> {
    pattern: &'a [u8],
    count: usize,
    type_name: Option<String>,
}

impl<'a> ScanOptions<'a> {
    fn parse(args: &'a [Bytes]) -> Result<Self> {
        let (pairs, []) = args.as_chunks() else { return Err(Error::SYNTAX) };
        let mut options = Self { pattern: b"*", count: 10, type_name: None };
        for [option, value] in pairs {
            match keyword(option).as_str() {
                "match" => options.pattern = value,
                "count" if integer(value)? > 0 => options.count = PAGE_RECORDS.min(integer(value)? as usize),
                "type" => options.type_name = Some(keyword(value)),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }
}

impl Session {
    pub(super) async fn scan(&self, cursor: &[u8], options: &[Bytes]) -> Result<Reply> {
        let cursor = str::from_utf8(cursor).ok().and_then(|text| text.parse().ok()).ok_or(INVALID_CURSOR)?;
        let options = ScanOptions::parse(options)?;
        let mut walk = Walk::new(self.database, &self.readable_prefix(options.pattern)?, &self.position(cursor).await?);
        let page = walk.page(&*self.frontend.storage, options.count).await?.unwrap_or_default();
        let keys = matching(options.pattern, with_names(&*self.frontend.storage, page).await?).await;
        let keys = match &options.type_name {
            Some(wanted) => self.keys_of_type(keys, wanted).await?,
            None => keys.into_iter().map(|(name, _)| name).collect(),
        };
        let next = walk.position().map_or(0, |position| self.frontend.cursors.lock().issue(position));
        Ok(Reply::Array(vec![Reply::bulk(next.to_string()), bulks(keys)]))
    }

    async fn position(&self, cursor: u64) -> Result<Bytes> {
        match self.frontend.resolve_cursor(cursor) {
            Some(position) => Ok(position),
            None if cursor == 0 => Ok(Bytes::new()),
            None => self.frontend.peers.resolve_cursor(cursor).await.ok_or(UNKNOWN_CURSOR),
        }
    }

    async fn keys_of_type(&self, keys: Vec<(Bytes, Key)>, wanted: &str) -> Result<Vec<Bytes>, Failure> {
        let check = |(name, Key { stored, kind, .. }): (Bytes, Key)| async move {
            let actual = match kind {
                Kind::Plain => Some(type_name(kind, b"")),
                _ => self.frontend.storage.peek(stored).await?.map(|head| type_name(head.kind, &head.value)),
            };
            Ok::<_, Failure>((actual == Some(wanted)).then_some(name))
        };
        let checked: Vec<_> = stream::iter(keys).map(check).buffered(CONCURRENT_TYPE_READS).try_collect().await?;
        Ok(checked.into_iter().flatten().collect())
    }

    pub(super) async fn keys(&self, database: u8, pattern: &[u8]) -> Result<Vec<Bytes>> {
        const TOO_MANY: Error =
            Error::fixed("OOM the matching keys do not fit into the node's client buffers; use SCAN");
        let mut walk = Walk::new(database, &self.readable_prefix(pattern)?, b"");
        let (mut names, mut memory) = (Vec::new(), self.frontend.pool.reservation(ALLOWANCE));
        while let Some(page) = self.next_page(&mut walk).await? {
            for (name, _) in matching(pattern, with_names(&*self.frontend.storage, page).await?).await {
                memory.grow(name.len() + ITEM_OVERHEAD).or(Err(TOO_MANY))?;
                names.push(name);
            }
        }
        Ok(names)
    }

    pub(super) async fn count_keys(&self, database: u8) -> Result<u64> {
        self.require(Permission::Read(b""))?;
        let mut keys = 0;
        for (start, end) in ranges(database, b"") {
            let (closed, revoked) = (&self.client.closed, self.revoked());
            keys += tokio::select! {
                biased;
                () = closed.cancelled() => Err(CLOSING),
                () = revoked.unwrap_or(closed).cancelled() => Err(CLOSING),
                counted = self.frontend.storage.count_keys(start, end) => counted.map_err(Error::from),
            }?;
        }
        Ok(keys)
    }

    async fn next_page(&self, walk: &mut Walk) -> Result<Option<Vec<Key>>> {
        if self.is_over() {
            return Err(CLOSING);
        }
        Ok(walk.page(&*self.frontend.storage, PAGE_RECORDS).await?)
    }

    pub(super) async fn random_key(&self, database: u8) -> Result<Option<Bytes>> {
        self.require(Permission::Read(b""))?;
        Ok(self.frontend.random_key(database).await?)
    }

    /// `None`: all databases.
    pub(super) async fn flush(&self, database: Option<u8>, args: &[Bytes]) -> Result<Reply> {
        if !is_flush_mode(args) {
            return Err(Error::SYNTAX);
        }
        self.require_flush()?;
        self.frontend.flush(database).await?;
        self.frontend.tracking.table.lock().flush();
        Ok(Reply::OK)
    }

    /// The literal prefix of a pattern, if the client may read everything under it.
    pub(super) fn readable_prefix(&self, pattern: &[u8]) -> Result<Vec<u8>> {
        check_name(pattern)?;
        let prefix = glob_prefix(pattern);
        self.require(Permission::Read(&prefix))?;
        Ok(prefix)
    }
}
