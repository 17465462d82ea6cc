//! Reads of local replicas: keys, pages of a range, and read-only programs.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{select_all, try_join_all};
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::{self, DetailedRecord};
use thermocline_shard::host::Consistency;
use thermocline_shard::operation::{self, Kind, Outcome, detailed, is_expired, span_of};
use thermocline_shard::{ShardId, program};

use super::{Permit, Replicas, Served};
use crate::{Call, Context, ErrorKind, KvError, ReadPlan, Result, tick};

/// A read's outcome, and the latest expiry among the records that it hid.
type Read = (Outcome, u64);
/// The positions of consecutive keys in one shard, and the index of their permit.
type Run = (Range<usize>, usize);

/// The permits for keys of several shards.
struct Permits {
    /// From before the first permit.
    mark: wire::WriteMark,
    granted: Vec<Permit>,
    runs: Vec<Run>,
    /// The positions of the keys that have no permit yet.
    waiting: BTreeMap<ShardId, Vec<Range<usize>>>,
}

impl Replicas {
    /// Reads by this node's trusted clock. If that hides a record which the shard's clock does not, logs the time and reads again, so
    /// that a leader with a slower clock cannot bring the record back.
    pub(super) async fn read(&self, context: &Context, range: &KeyRange, call: &Call) -> Result<Served<Outcome>> {
        let (keys, mut consistency) = match call {
            Call::Get(get) => (Some(std::slice::from_ref(&get.key)), consistency_of(get.read)),
            Call::GetMany(many) if many.holds_locks => (Some(&[][..]), Consistency::Leader),
            Call::GetMany(many) => (Some(&many.keys[..]), consistency_of(many.read)),
            Call::Query(query) => (Some(&query.keys[..]), Consistency::Leader),
            _ => (None, Consistency::Leader),
        };
        let (key, mut has_ticked) = (range.start(), false);
        loop {
            let mark = self.mark();
            let permit = match self.permit(context, range, keys, consistency).await? {
                Served::Here(permit) => permit,
                Served::Elsewhere(leader) => return Ok(Served::Elsewhere(leader)),
            };
            let clock_ms = permit.reading.clock_ms();
            let now_ms = clock_ms.max(if has_ticked { 0 } else { self.node.time().earliest_ms });
            let (mut outcome, hidden_until_ms) = tokio::select! {
                biased;
                read = self.read_at(context, &permit, range, call, mark, now_ms) => {
                    read.map_err(|error| self.unless_readable_elsewhere(error, key))?
                }
                error = permit.withdrawal() => return Err(self.router.misrouted(error, key)),
            };
            let staleness_ms = self.confirm(&permit, key)?;
            if hidden_until_ms <= clock_ms || matches!(consistency, Consistency::Stale(_)) {
                if let Outcome::Page(page) = &mut outcome {
                    (page.staleness_ms, page.now_ms) = (staleness_ms, now_ms);
                    if matches!(call, Call::GetMany(many) if many.peek) {
                        page.logged_ms = clock_ms;
                    }
                }
                match (call, &outcome) {
                    (Call::GetMany(wire::ReadKeys { peek: true, .. }), _)
                    | (Call::Scan(wire::ReadPage { keys_only: true, .. }), _) => {}
                    (Call::GetMany(many), Outcome::Page(page)) => {
                        self.count_read(context, &permit, many.keys.iter().take(page.records.len()).map(Bytes::as_ref));
                    }
                    _ => self.count_read(context, &permit, [key]),
                }
                return Ok(Served::Here(outcome));
            }
            if let elsewhere @ Served::Elsewhere(_) = Box::pin(self.tick(context, range)).await? {
                return Ok(elsewhere);
            }
            (has_ticked, consistency) = (true, Consistency::Leader);
        }
    }

    /// Advances a shard's clock to this node's.
    async fn tick(&self, context: &Context, range: &KeyRange) -> Result<Served<Outcome>> {
        let tick = operation::new(Kind::Tick(Bytes::copy_from_slice(range.start())), None);
        self.write(context, range, &tick).await.map_err(|error| self.router.misrouted(error, range.start()))
    }

    async fn read_at(
        &self,
        context: &Context,
        permit: &Permit,
        range: &KeyRange,
        call: &Call,
        mark: wire::WriteMark,
        now_ms: u64,
    ) -> Result<Read> {
        match call {
            Call::Get(get) => {
                let record = self.reader_for(consistency_of(get.read)).get(&get.key, context.deadline).await?;
                Ok(page_of(record.map(|record| detailed(get.key.clone(), record)).into_iter().collect(), None, now_ms))
            }
            Call::GetMany(many) => {
                // Before the read, so that a write which the read misses changes them.
                let tokens = many.watch.then(|| self.watch_tokens(permit, &many.keys));
                let mut page = Box::pin(self.read_keys(context, many, mark)).await?;
                // Its permit names no key.
                if many.holds_locks && !permit.resident.descriptor().is_some_and(|shard| shard.range.covers(range)) {
                    return Err(self.router.changed(range.start()));
                }
                let hidden_until_ms = (0..page.records.len()).filter_map(|index| hide(&mut page, index, now_ms)).max();
                if let Some(tokens) = tokens {
                    page.stamps = tokens;
                }
                Ok((Outcome::Page(page), hidden_until_ms.unwrap_or(0)))
            }
            Call::Query(query) => {
                let shard = permit.resident.descriptor().map(|descriptor| descriptor.range);
                let shard =
                    shard.filter(|shard| shard.covers(range)).ok_or_else(|| self.router.changed(range.start()))?;
                let (plan, query) =
                    (ReadPlan { keys: &query.keys, heats: true, deadline: context.deadline }, query.clone());
                let ran =
                    self.spilling_reader.run(plan, move |view| program::run(&query, &shard, now_ms, view)).await?;
                Ok((ran.outcome, ran.hidden_until_ms))
            }
            Call::Scan(scan) if scan.count => {
                let counted = Box::pin(self.reader.ranges().count(range.clone(), now_ms, context.deadline)).await?;
                // A part that has split off while the step waited may have left this node.
                if !permit.resident.descriptor().is_some_and(|shard| shard.range.covers(range)) {
                    return Err(self.router.changed(range.start()));
                }
                let rest = counted.rest.as_ref().map(span_of);
                let page = wire::Page { keys: counted.keys, rest, ..wire::Page::default() };
                Ok((Outcome::Page(page), counted.hidden_until_ms))
            }
            Call::Scan(scan) => {
                let (records, rest) =
                    Box::pin(self.reader.ranges().page(range, scan, now_ms, context.deadline)).await?;
                Ok(page_of(records, rest.as_ref().map(span_of), now_ms))
            }
            _ => Err(ErrorKind::Invalid.error("the call is not a read")),
        }
    }

    /// The incarnation sets the tokens apart from those of other nodes, and of earlier runs.
    fn watch_tokens(&self, permit: &Permit, keys: &[Bytes]) -> Vec<u64> {
        let (ledger, incarnation) = (permit.resident.ledger(), self.node.incarnation());
        keys.iter().map(|key| ledger.watch_token(key) ^ incarnation).collect()
    }

    /// Turns the [tokens](Self::watch_tokens) of a program back into those of the ledger.
    pub(super) fn localize_watches(&self, kind: &mut Kind) {
        if let Kind::Program(program) = kind {
            program.watches.iter_mut().for_each(|watch| watch.token ^= self.node.incarnation());
        }
    }

    /// Prefetches the keys that this node leads. It returns no record, so it needs no permit.
    pub(crate) fn prefetch(&self, keys: &[Bytes]) {
        for key in keys.iter().take(crate::PAGE_KEYS) {
            if self.router.topology().resident(key).is_some_and(|resident| resident.replica().leads()) {
                self.spilling_reader.prefetch(key.clone());
            }
        }
    }

    /// The engine's current write stamp.
    pub(crate) fn mark(&self) -> wire::WriteMark {
        wire::WriteMark { incarnation: self.node.incarnation(), stamp: self.reader.engine().write_stamp() }
    }

    /// The stored records of the first keys, with their write stamps. `mark` is from before the permits.
    async fn read_keys(&self, context: &Context, read: &wire::ReadKeys, mark: wire::WriteMark) -> Result<wire::Page> {
        // Another replica would wait for the sender's own locks, and would count a peek as heat.
        let reader =
            if read.holds_locks || read.peek { &self.reader } else { self.reader_for(consistency_of(read.read)) };
        let unchanged = self.unchanged_stamps(read);
        let known = |index: usize| unchanged.get(index).copied().flatten();
        let keys: Cow<'_, [Bytes]> = if unchanged.is_empty() {
            Cow::Borrowed(&read.keys[..])
        } else {
            read.keys.iter().zip(&unchanged).filter(|(_, stamp)| stamp.is_none()).map(|(key, _)| key.clone()).collect()
        };
        let plan = ReadPlan { keys: &keys, heats: !read.peek, deadline: context.deadline };
        let mut fetched = reader.get_many(plan).await?.into_iter();
        let length = fetched.len().max(unchanged.len());
        let (mut found, mut stamps) = (Vec::with_capacity(length), Vec::with_capacity(length));
        for (index, key) in read.keys.iter().enumerate() {
            let Some(record) = (if known(index).is_some() { Some(None) } else { fetched.next() }) else { break };
            found.push(record);
            stamps.push(known(index).unwrap_or_else(|| self.reader.engine().last_written(key)));
        }
        if !read.any_order
            && let Some(changed) = stamps.iter().position(|stamp| *stamp > mark.stamp)
        {
            found.truncate(changed + 1);
            stamps.truncate(changed + 1);
        }
        let present = |found| {
            let record = detailed(Bytes::new(), found);
            let is_omitted = read.omit_plain_values && record.r#type() == v1::RecordType::Plain;
            if is_omitted { DetailedRecord { value: Bytes::new(), ..record } } else { record }
        };
        let records = found.into_iter().map(|found| found.map(present).unwrap_or_default()).collect();
        Ok(wire::Page { records, stamps, mark: Some(mark), ..wire::Page::default() })
    }

    /// The stamp of each key whose record the sender has already. Empty if it has none from this node.
    fn unchanged_stamps(&self, read: &wire::ReadKeys) -> Vec<Option<u64>> {
        let Some(since) = read.changed_since.filter(|since| since.incarnation == self.node.incarnation()) else {
            return Vec::new();
        };
        let stamps = read.keys.iter().map(|key| self.reader.engine().last_written(key));
        stamps.map(|stamp| (stamp <= since.stamp).then_some(stamp)).collect()
    }

    /// Reads keys of any shards that this node leads. After an error, the caller reads them shard by shard.
    pub(crate) async fn read_led_keys(&self, context: &Context, read: &wire::ReadKeys) -> Result<Outcome> {
        let _admitted = self.pass_fence(context, |fenced| fenced.contains_any(&read.keys))?;
        let Permits { mark, granted: permits, runs, .. } = self.permits(context, &read.keys).await?;
        let withdrawal = async {
            tick::next().await;
            select_all(permits.iter().map(|permit| Box::pin(permit.withdrawal()))).await.0
        };
        let mut page = tokio::select! {
            biased;
            page = self.read_keys(context, read, mark) => page?,
            error = withdrawal, if !permits.is_empty() => return Err(error),
        };
        page.now_ms = self.node.time().earliest_ms;
        for (positions, permit) in runs {
            let (positions, permit) = (positions.start..positions.end.min(page.records.len()), &permits[permit]);
            let Some(keys @ [first, ..]) = read.keys.get(positions.clone()) else { continue };
            self.confirm(permit, first)?;
            for index in positions {
                let is_hidden = hide(&mut page, index, permit.reading.clock_ms()).is_some();
                if !is_hidden && is_expired(page.records[index].expires_at_ms, page.now_ms) {
                    let message = "a record has expired, and its shard has not logged the time";
                    return Err(self.router.unavailable(message, first));
                }
            }
            if !read.peek {
                self.count_read(context, permit, keys.iter().map(Bytes::as_ref));
            }
        }
        Ok(Outcome::Page(page))
    }

    /// Permits for keys of several shards. The shards without a lease confirm together.
    async fn permits(&self, context: &Context, keys: &[Bytes]) -> Result<Permits> {
        let mut permits = self.try_permits(keys)?;
        if permits.waiting.is_empty() {
            return Ok(permits);
        }
        Box::pin(self.await_permits(context, keys, &mut permits)).await?;
        // A transaction that held locks has written since the mark, so an atomic read would fetch its keys twice.
        Ok(self.try_permits(keys).ok().filter(|later| later.waiting.is_empty()).unwrap_or(permits))
    }

    /// Takes the permits that need no wait.
    fn try_permits(&self, keys: &[Bytes]) -> Result<Permits> {
        let mark = self.mark();
        let (mut permits, mut runs, mut next) = (Vec::new(), Vec::new(), 0);
        let mut waiting = BTreeMap::<_, Vec<Range<usize>>>::new();
        let may_be_fenced = self.router.topology().may_be_fenced();
        while let Some((first, rest)) = keys[next..].split_first() {
            let resident = self.router.topology().resident(first).ok_or_else(|| self.not_led(first))?;
            let view = resident.view();
            let is_owned = |key: &&Bytes| view.descriptor.as_ref().is_some_and(|shard| shard.range.contains(key));
            let positions = next..next + 1 + rest.iter().take_while(is_owned).count();
            next = positions.end;
            if !may_be_fenced
                && let Some(reading) = resident.try_begin_read(keys[positions.clone()].iter().map(Bytes::as_ref))
            {
                runs.push((positions, permits.len()));
                permits.push(Permit { resident, reading });
            } else {
                waiting.entry(resident.shard()).or_default().push(positions);
            }
        }
        Ok(Permits { mark, granted: permits, runs, waiting })
    }

    async fn await_permits(&self, context: &Context, keys: &[Bytes], permits: &mut Permits) -> Result<()> {
        let confirmations = std::mem::take(&mut permits.waiting).into_values().map(|positions| async {
            let keys: Vec<Bytes> = positions.iter().cloned().flatten().map(|index| keys[index].clone()).collect();
            let range = operation::hull(keys.iter()).unwrap_or_else(KeyRange::all);
            match self.permit(context, &range, Some(&keys), Consistency::Leader).await? {
                Served::Here(permit) => Ok((positions, permit)),
                Served::Elsewhere(_) => Err(self.not_led(range.start())),
            }
        });
        for (positions, permit) in try_join_all(confirmations).await? {
            let index = permits.granted.len();
            permits.runs.extend(positions.into_iter().map(|positions| (positions, index)));
            permits.granted.push(permit);
        }
        Ok(())
    }

    fn not_led(&self, key: &[u8]) -> KvError {
        self.router.unavailable("the node is not the shard's leader", key)
    }
}

/// The service that received the options has validated them.
fn consistency_of(options: Option<v1::ReadOptions>) -> Consistency {
    let options = options.unwrap_or_default();
    match options.consistency() {
        v1::Consistency::Unspecified | v1::Consistency::Leader => Consistency::Leader,
        v1::Consistency::Follower => Consistency::Follower,
        v1::Consistency::Stale => Consistency::Stale(Duration::from_millis(options.max_staleness_ms)),
    }
}

/// Makes an expired record of a page absent, and returns its expiry.
fn hide(page: &mut wire::Page, index: usize, now_ms: u64) -> Option<u64> {
    is_expired(page.records[index].expires_at_ms, now_ms).then(|| {
        // Expiry changes a record without a write, perhaps only just now.
        page.stamps[index] = u64::MAX;
        let expires_at_ms = page.records[index].expires_at_ms;
        page.records[index] = DetailedRecord { expires_at_ms, ..DetailedRecord::default() };
        expires_at_ms
    })
}

fn page_of(mut records: Vec<DetailedRecord>, rest: Option<wire::Span>, now_ms: u64) -> Read {
    let expired = records.extract_if(.., |record| is_expired(record.expires_at_ms, now_ms));
    let hidden_until_ms = expired.map(|record| record.expires_at_ms).max().unwrap_or(0);
    (Outcome::Page(wire::Page { records, rest, ..wire::Page::default() }), hidden_until_ms)
}
