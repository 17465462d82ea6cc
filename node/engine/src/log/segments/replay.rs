//! Opens the segments of a store: replays them, and tells a torn tail from lost writes.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::checkpoint::Checkpoint;
use super::{Index, MARK_FILE, Segment, Segments, files, frame};
use crate::log::error::LogError;
use crate::log::format::Cursor;
use crate::synced_mark::SyncedMark;

fn failed(path: &Path) -> impl Fn(io::Error) -> LogError {
    move |source| LogError::Folder { path: path.to_owned(), source: Arc::new(source) }
}

/// Refuses a store that has written segments although its RocksDB knows of none.
pub(in crate::log) fn check_unused(directory: &Path) -> Result<(), LogError> {
    for segment in files::list(directory).map_err(failed(directory))? {
        let path = files::path(directory, segment);
        if fs::metadata(&path).map_err(failed(&path))?.len() > 0 {
            return Err(LogError::Lost { path, synced: segment, found: 0 });
        }
    }
    Ok(())
}

/// Replays the segments from `first` on into `index`. Changes no segment of a store that has lost writes.
pub(in crate::log) fn replay(
    directory: &Path,
    first: Cursor,
    next_incarnation: u64,
    index: &mut Index,
) -> Result<Segments, LogError> {
    let mark = SyncedMark::open(&directory.with_file_name(MARK_FILE)).map_err(failed(directory))?;
    let synced = mark.read().map_err(failed(directory))?.unwrap_or(0);
    let lost = |synced: u64, next: Cursor| LogError::Lost {
        path: directory.to_owned(),
        synced,
        found: next.sequence.saturating_sub(1),
    };
    let numbers = files::list(directory).map_err(failed(directory))?;
    let (spares, numbers) = numbers.split_at(numbers.partition_point(|&number| number < first.sequence));

    let mut checkpoint = Checkpoint::new(next_incarnation);
    let (mut full, mut next) = (VecDeque::new(), first);
    let (mut bytes, mut last_frame) = (Vec::new(), 0..0_usize);
    for &number in numbers {
        // A segment gets its name only after all earlier frames are synced.
        if number != next.sequence {
            return Err(lost(synced.max(number.saturating_sub(1)), next));
        }
        let path = files::path(directory, number);
        bytes = fs::read(&path).map_err(failed(&path))?;
        full.push_back(Segment { first: next, file_bytes: bytes.len() as u64 });
        last_frame = 0..0;
        while let Some((frame, checksum)) = frame::parse(&bytes[last_frame.end..], next.previous) {
            let corrupt = |source| LogError::CorruptRecord { record: format!("batch {}", next.sequence), source };
            checkpoint.apply(index, frame, number, last_frame.end as u64).map_err(corrupt)?;
            last_frame = last_frame.end..last_frame.end + frame.len();
            next = Cursor { sequence: next.sequence + 1, previous: checksum };
        }
    }
    let Some(active) = full.pop_back().filter(|_| synced < next.sequence) else { return Err(lost(synced, next)) };

    let path = files::path(directory, active.first.sequence);
    let file = files::open(directory, active.first.sequence).map_err(failed(&path))?;
    let offset = last_frame.end as u64;
    // The last frame may be only in the page cache. After a failed sync its pages even count as clean.
    file.write_all_at(&bytes[last_frame.clone()], last_frame.start as u64).map_err(failed(&path))?;
    file.sync_data().map_err(failed(&path))?;
    mark.write(next.sequence.saturating_sub(1)).map_err(failed(directory))?;
    for &spare in spares {
        let path = files::path(directory, spare);
        fs::remove_file(&path).map_err(failed(&path))?;
    }
    let directory = directory.to_owned();
    Ok(Segments {
        directory,
        full,
        active,
        file,
        offset,
        next,
        spares: Vec::new(),
        mark,
        checkpoint,
        buffer: Vec::new(),
    })
}
