//! The damaged files that a node has found since it started. Pure.

use thermocline_proto::v1;

const KEPT: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// With their file numbers, the oldest first.
    files: Vec<(u64, v1::DamagedFile)>,
    count: u64,
}

impl Findings {
    /// Returns whether the finding is new, and not another attempt at a file that remains damaged.
    pub(super) fn record(&mut self, number: u64, mut file: v1::DamagedFile) -> bool {
        if let Some((_, known)) =
            self.files.iter_mut().find(|(known, file)| *known == number && !file.remains.is_empty())
        {
            known.remains = file.remains;
            known.lost.append(&mut file.lost);
            known.shards.append(&mut file.shards);
            return false;
        }
        if self.files.len() == KEPT {
            self.files.remove(self.files.iter().position(|(_, file)| file.remains.is_empty()).unwrap_or(0));
        }
        self.count += 1;
        self.files.push((number, v1::DamagedFile { finding: self.count, ..file }));
        true
    }

    /// Marks all other files as no longer damaged.
    pub(super) fn keep_remaining(&mut self, remains: impl Fn(u64) -> bool) {
        self.files.iter_mut().filter(|(number, _)| !remains(*number)).for_each(|(_, file)| file.remains.clear());
    }

    /// The numbers of the files that are still damaged.
    pub(super) fn remaining(&self) -> impl Iterator<Item = u64> {
        self.files.iter().filter(|(_, file)| !file.remains.is_empty()).map(|(number, _)| *number)
    }

    pub(super) fn all(&self) -> Vec<v1::DamagedFile> {
        self.files.iter().map(|(_, file)| file.clone()).collect()
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(remains: &str) -> v1::DamagedFile {
        v1::DamagedFile { remains: remains.to_owned(), ..v1::DamagedFile::default() }
    }

    #[test]
    fn a_file_that_remains_damaged_is_one_finding_and_outlasts_the_repaired_ones() {
        let mut findings = Findings::default();
        assert!(findings.record(7, file("in use")) && !findings.record(7, file("in use")));
        assert!((100..400).all(|number| findings.record(number, file(""))));
        assert_eq!((findings.count(), findings.all().len()), (301, KEPT));
        assert_eq!(findings.remaining().collect::<Vec<_>>(), [7]);
        findings.keep_remaining(|number| number != 7);
        assert_eq!(findings.remaining().count(), 0);
    }
}
