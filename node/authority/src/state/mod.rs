//! The replicated state in the tiered engine: a [`Head`], and immutable rows that carry the height that wrote them.
//!
//! The state at any retained height is therefore a filter over the rows. Reads and state transfers need no engine snapshot of that height.
//! Only the follower writes. Calls that touch the engine block.

mod backup;
mod execution;
mod gaps;
mod head;
mod layout;
mod positions;
mod pruning;
mod queries;
mod view;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use thermocline_authority_client::validation::{Invalid, require};
use thermocline_engine::{Attributes, CallerRecord, Engine, Health, KeyRange, RecordChange};
use thermocline_proto::authority::v1::{Pruning, Row};
use tokio::sync::watch;

pub(crate) use self::backup::check_page;
use self::execution::Effects;
pub(crate) use self::head::{Epoch, Head};
pub(crate) use self::queries::height_of;
use self::view::View;
use crate::block::Block;
use crate::error::Result;

const FORMAT: u8 = 1;
/// The format from the first mark or restore on. Versions that know neither refuse to open it.
const PRUNING_FORMAT: u8 = 2;
const RECENT_HEADS: usize = 128;

// The engine's caller records.
/// The format version, and the encoded head.
const HEAD: &str = "authority/head";
/// The last stored version. The engine needs it to grow, which heights do not during a rebuild.
const SEQUENCE: &str = "authority/sequence";
/// Present from a divergence until the end of the rebuild.
const QUARANTINED: &str = "authority/quarantined";

/// The recent heads.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    newest_first: VecDeque<Arc<Head>>,
    pub(crate) quarantined: bool,
}

impl Chain {
    /// The heads that may be served, newest first.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &Arc<Head>> {
        self.newest_first.iter().take_while(|_| !self.quarantined)
    }

    /// A quarantine does not affect it.
    pub(crate) fn height(&self) -> u64 {
        self.newest_first.front().map_or(0, |head| head.height)
    }
}

pub(crate) struct State {
    engine: Engine,
    witness: bool,
    sequence: AtomicU64,
    /// As in the head, but set before the rows are deleted.
    dropped_at: AtomicU64,
    pub(crate) chain: watch::Sender<Chain>,
}

impl State {
    pub(crate) fn open(engine: Engine, witness: bool) -> Result<Self> {
        let read =
            |key: &str| engine.caller_records(key.as_bytes()).map(|mut found| found.pop().map(|(_, value)| value));
        let mut chain = Chain { quarantined: read(QUARANTINED)?.is_some(), ..Chain::default() };
        if let Some(stored) = read(HEAD)? {
            require(
                matches!(stored.first(), Some(&(FORMAT | PRUNING_FORMAT))),
                "it has the format of a newer version of Thermocline",
            )?;
            chain.newest_first.push_front(Arc::new(Head::decode(&stored[1..])?));
        }
        let sequence = read(SEQUENCE)?.map_or(Ok(0), |stored| stored[..].try_into().map(u64::from_be_bytes));
        let sequence = sequence.map_err(|_| Invalid(format!("the record {SEQUENCE} is damaged")))?;
        let dropped_at = AtomicU64::new(chain.newest_first.front().map_or(0, |head| head.data.pruning.dropped_at));
        Ok(Self { engine, witness, sequence: sequence.into(), dropped_at, chain: watch::Sender::new(chain) })
    }

    /// `None` before the validator has joined, and during a quarantine.
    pub(crate) fn head(&self) -> Option<Arc<Head>> {
        self.chain.borrow().heads().next().cloned()
    }

    pub(crate) fn head_at(&self, height: u64) -> Option<Arc<Head>> {
        self.chain.borrow().heads().find(|head| head.height == height).cloned()
    }

    pub(crate) fn height(&self) -> u64 {
        self.chain.borrow().height()
    }

    /// A quarantine does not affect it.
    pub(crate) fn epoch(&self) -> Option<Arc<Epoch>> {
        self.chain.borrow().newest_first.front().map(|head| Arc::clone(&head.epoch))
    }

    /// Whether the tiers are within their sizes, and their devices above their reserves. The witness stores no rows.
    pub(crate) fn has_room(&self) -> bool {
        self.witness || (self.engine.admit(0).is_ok() && !matches!(self.engine.health(), Health::ReadOnly { .. }))
    }

    pub(crate) const fn view(&self, height: u64) -> View<'_> {
        View { engine: &self.engine, height }
    }

    /// Whether no row has been dropped since a height. Ask after reading.
    pub(crate) fn has_all_rows_of(&self, height: u64) -> bool {
        self.dropped_at.load(Ordering::SeqCst) <= height
    }

    /// Applies the child of the current head atomically. It does not sync, because the block is durable.
    pub(crate) fn apply(&self, parent: &Head, block: &Block) -> Result<Effects> {
        let (mut head, mut effects) = (parent.child(block), Effects::default());
        if !self.witness {
            effects = execution::execute(block, self.view(parent.height), &mut head)?;
        }
        self.dropped_at.store(head.data.pruning.dropped_at, Ordering::SeqCst);
        self.write(std::mem::take(&mut effects.rows), &effects.dropped, vec![head_record(&head)])?;
        self.chain.send_modify(|chain| {
            chain.newest_first.push_front(Arc::new(head));
            chain.newest_first.truncate(RECENT_HEADS);
        });
        Ok(effects)
    }

    /// Stores transferred rows. They stay hidden until a head reaches their height.
    pub(crate) fn load(&self, rows: Vec<Row>) -> Result<()> {
        self.write(rows, &[], Vec::new())
    }

    /// Jumps to a head whose rows have been loaded, and ends a quarantine.
    pub(crate) fn install(&self, mut head: Head) -> Result<()> {
        if self.witness {
            head.data = head::Data::default();
        }
        self.dropped_at.store(head.data.pruning.dropped_at, Ordering::SeqCst);
        self.write(Vec::new(), &[], vec![head_record(&head), (QUARANTINED.into(), None)])?;
        self.sync()?;
        self.chain.send_replace(Chain { newest_first: [Arc::new(head)].into(), quarantined: false });
        Ok(())
    }

    /// Stops serving, and deletes all rows.
    pub(crate) fn quarantine(&self) -> Result<()> {
        self.chain.send_modify(|chain| chain.quarantined = true);
        self.engine.delete_range_with(&KeyRange::all(), &[(QUARANTINED.into(), Some(Bytes::new()))])?;
        self.sync()
    }

    /// Deletes all rows before a transfer from the start, including those of an unfinished one.
    pub(crate) fn clear(&self) -> Result<()> {
        if self.head().is_some() {
            return self.quarantine();
        }
        self.engine.delete_range_with(&KeyRange::all(), &[])?;
        Ok(())
    }

    pub(crate) fn sync(&self) -> Result<()> {
        Ok(self.engine.sync().map(drop)?)
    }

    fn write(&self, rows: Vec<Row>, dropped: &[Bytes], mut records: Vec<CallerRecord>) -> Result<()> {
        let version = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        records.push((SEQUENCE.into(), Some(version.to_be_bytes().to_vec().into())));
        let change = |Row { key, value, height }| {
            let attributes = Attributes { visible_version: height, ..Attributes::NONE };
            RecordChange { key, value: Some(value), version, attributes }
        };
        let delete =
            |key: &Bytes| RecordChange { key: key.clone(), value: None, version, attributes: Attributes::NONE };
        let changes: Vec<_> = rows.into_iter().map(change).chain(dropped.iter().map(delete)).collect();
        Ok(self.engine.apply_changes(&changes, &records)?)
    }
}

fn head_record(head: &Head) -> CallerRecord {
    let format = if head.data.pruning == Pruning::default() { FORMAT } else { PRUNING_FORMAT };
    (HEAD.into(), Some([vec![format], head.encode()].concat().into()))
}
