//! What was sent of a snapshot and is not known to have arrived. An export is made once, as it is sent: these parts are all that
//! can be sent again where the stream breaks. Pure.

use std::collections::BTreeMap;

use thermocline_engine::ExportPart;
use thermocline_proto::replica::v1 as wire;
use xxhash_rust::xxh3::Xxh3;

/// With so many bytes in it the receiver is asked what it has.
const FULL: usize = 16 << 20;

/// The receiver no longer has what it had: a loss of power took it, or it was damaged.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the receiver has only {have} bytes of {file} after it acknowledged {confirmed}")]
pub struct Lost {
    file: String,
    have: u64,
    confirmed: u64,
}

/// The files of a snapshot as far as they are, and their parts that are not confirmed.
#[derive(Default)]
pub(super) struct Window {
    files: BTreeMap<String, File>,
    parts: Vec<ExportPart>,
}

#[derive(Default)]
struct File {
    bytes: u64,
    confirmed: u64,
    checksum: Xxh3,
}

impl Window {
    /// Takes in the next part of the export.
    pub(super) fn push(&mut self, part: ExportPart) {
        let file = self.files.entry(part.file.clone()).or_default();
        file.bytes += part.content.len() as u64;
        file.checksum.update(&part.content);
        self.parts.push(part);
    }

    /// What is not confirmed, in its order.
    pub(super) fn parts(&self) -> &[ExportPart] {
        &self.parts
    }

    /// Whether it holds its share of memory, or all that is of use. An empty one is never full.
    pub(super) fn is_full(&self, share: usize) -> bool {
        self.parts.iter().map(|part| part.content.len()).sum::<usize>() >= share.clamp(1, FULL)
    }

    /// Bytes of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.bytes).sum()
    }

    /// The files, to be offered.
    pub(super) fn files(&self) -> Vec<wire::SnapshotFile> {
        let offered = |(name, file): (&String, &File)| wire::SnapshotFile {
            name: name.clone(),
            bytes: file.bytes,
            checksum: file.checksum.digest(),
        };
        self.files.iter().map(offered).collect()
    }

    /// Lets go of what the receiver has: so many bytes of each of the [`files`](Self::files).
    pub(super) fn confirm(&mut self, have: &[u64]) -> Result<(), Lost> {
        for ((name, file), &have) in self.files.iter_mut().zip(have) {
            if have < file.confirmed {
                return Err(Lost { file: name.clone(), have, confirmed: file.confirmed });
            }
            file.confirmed = have;
        }
        self.parts.retain_mut(|part| {
            let confirmed = self.files.get(&part.file).map_or(0, |file| file.confirmed);
            // A receiver that was killed has written a part by half.
            let arrived = confirmed.saturating_sub(part.offset).min(part.content.len() as u64);
            part.content = part.content.slice(arrived as usize..);
            part.offset += arrived;
            !part.content.is_empty()
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn part(file: &str, offset: u64, content: &'static [u8]) -> ExportPart {
        ExportPart { file: file.to_owned(), offset, content: content.into() }
    }

    fn window() -> Window {
        let mut window = Window::default();
        [part("b", 0, b"123"), part("a", 0, b"xy"), part("b", 3, b"456")]
            .into_iter()
            .for_each(|part| window.push(part));
        window
    }

    #[test]
    fn what_the_receiver_lacks_is_sent_again_from_the_byte_at_which_it_stopped() {
        let mut window = window();
        window.confirm(&[0, 4]).unwrap();
        assert_eq!(window.parts(), [part("a", 0, b"xy"), part("b", 4, b"56")]);
        window.confirm(&[2, 6]).unwrap();
        assert_eq!(window.parts(), []);
        let b = wire::SnapshotFile { name: "b".to_owned(), bytes: 6, checksum: xxhash_rust::xxh3::xxh3_64(b"123456") };
        assert_eq!(window.files()[1], b, "all of it is offered, confirmed or not");
    }

    #[test]
    fn a_receiver_that_has_less_than_it_had_cannot_be_given_the_rest() {
        let mut window = window();
        window.confirm(&[2, 3]).unwrap();
        assert_eq!(window.confirm(&[0, 3]), Err(Lost { file: "a".to_owned(), have: 0, confirmed: 2 }));
    }
}
