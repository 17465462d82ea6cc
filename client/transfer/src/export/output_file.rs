//! The file of an export. A new one is written beside its place, as `FILE.partial`, and takes it once it is whole: what was
//! there stays until then, and whatever ends the export before is gone on with there.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, BufRead, BufReader, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use thermocline_client::{DisplayKey, KeyRange};

use super::{Export, ExportFormat, record_writer::csv_header};
use crate::{
    error::TransferError,
    parse::{FileFormat, LineError, Mark, RecordReader},
};

/// Where an export is written and where it belongs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OutputFile {
    /// In its place: a device or pipe, or a file that was there and is gone on with.
    InPlace,
    /// Beside it.
    Beside {
        /// Where it is written.
        partial: PathBuf,
        /// Where it belongs.
        place: PathBuf,
        /// Whether this run began it.
        new: bool,
        /// Whether what is in its place may be replaced.
        replaces: bool,
    },
}

/// A file that is ready for the next record.
#[derive(Debug)]
pub(super) struct Begun {
    pub(super) file: File,
    pub(super) place: OutputFile,
    /// The first and the last key in it; `None` where it has no record yet.
    pub(super) keys: Option<(Bytes, Bytes)>,
    /// Where the last whole record of an earlier run ends; `None` of a new file.
    whole: Option<u64>,
}

impl Begun {
    /// Cuts what an earlier run left torn, once it is certain that the file is gone on with.
    ///
    /// # Errors
    /// Where it cannot be cut.
    pub(super) fn cut(&mut self) -> io::Result<()> {
        let Some(whole) = self.whole else { return Ok(()) };
        self.file.set_len(whole)?;
        self.file.seek(SeekFrom::End(0)).map(drop)
    }
}

/// What an earlier export left in its file.
#[derive(Debug, PartialEq, Eq)]
struct Kept {
    /// Where its last whole record ends.
    end: Mark,
    /// The first record's key and that one's; `None` where there is no record yet.
    keys: Option<(Bytes, Bytes)>,
    /// Whether its CSV columns are base64; `None` of other formats.
    base64: Option<bool>,
}

fn partial(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".partial");
    name.into()
}

/// An empty file that marks a partial export as consistent.
fn marker(partial: &Path) -> PathBuf {
    partial.with_added_extension("consistent")
}

fn set_marker(partial: &Path, is_consistent: bool) -> Result<(), TransferError> {
    let path = marker(partial);
    match (is_consistent, path.exists()) {
        (true, false) => File::create_new(&path).map(drop).map_err(failed(&path)),
        (false, true) => fs::remove_file(&path).map_err(failed(&path)),
        _ => Ok(()),
    }
}

pub(super) fn failed(path: &Path) -> impl Fn(std::io::Error) -> TransferError {
    move |source| TransferError::Write { path: path.to_owned(), source }
}

/// Where a file is or is to be: that which a link leads to is replaced, not the link.
fn resolved(path: &Path) -> PathBuf {
    let leads_to = |target: PathBuf| path.parent().map_or_else(|| target.clone(), |folder| folder.join(&target));
    fs::canonicalize(path).or_else(|_| fs::read_link(path).map(leads_to)).unwrap_or_else(|_| path.to_owned())
}

impl OutputFile {
    /// Opens what the arguments ask for: a new file, or an earlier one up to its last whole record.
    ///
    /// # Errors
    /// Where a file is there and neither may be replaced nor gone on with, or it cannot be written.
    pub(super) fn open(export: &Export) -> Result<Begun, TransferError> {
        let path = resolved(&export.file);
        let there = fs::metadata(&path).ok();
        if there.as_ref().is_some_and(|metadata| !metadata.is_file()) {
            if export.resume {
                return Err(TransferError::Usage(format!(
                    "{} is not a regular file, so the export cannot be resumed",
                    path.display()
                )));
            }
            let file = OpenOptions::new().write(true).open(&path).map_err(failed(&path))?;
            return Ok(Begun { file, place: Self::InPlace, keys: None, whole: None });
        }
        let partial = partial(&path);
        let replaces = export.overwrite || export.resume;
        let beside = |new| Self::Beside { partial: partial.clone(), place: path.clone(), new, replaces };
        let was_consistent = partial.exists() && marker(&partial).exists();
        let can_resume = export.can_resume() && !was_consistent;
        if export.resume {
            if was_consistent {
                return Err(TransferError::Usage(format!(
                    "{} is from a consistent export, which cannot be resumed; pass --consistent --overwrite to start over",
                    partial.display()
                )));
            }
            return if partial.exists() {
                go_on(&partial, beside(false), export)
            } else {
                go_on(&path, Self::InPlace, export)
            };
        }
        if there.is_some() && !replaces {
            return Err(TransferError::Exists { can_resume, path });
        }
        // Not cut before it is known that nobody else writes it.
        let opened = OpenOptions::new().write(true).create(true).create_new(!replaces).truncate(false).open(&partial);
        let file = match opened {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(TransferError::Exists { can_resume, path: partial });
            }
            opened => locked(opened.map_err(failed(&partial))?, &partial)?,
        };
        file.set_len(0).map_err(failed(&partial))?;
        set_marker(&partial, export.consistent)?;
        if let Some(old) = there {
            file.set_permissions(old.permissions()).map_err(failed(&partial))?;
        }
        Ok(Begun { file, place: beside(true), keys: None, whole: None })
    }

    /// The export is whole and handed to the system: it takes its place, durable before what was there is gone.
    ///
    /// # Errors
    /// Where it cannot, or where something came there meanwhile that may not be replaced.
    pub(super) fn complete(self) -> Result<(), TransferError> {
        let Self::Beside { partial, place, new: _, replaces } = self else {
            return Ok(());
        };
        if !replaces && place.exists() {
            return Err(TransferError::Exists { can_resume: !marker(&partial).exists(), path: place });
        }
        File::open(&partial).and_then(|file| file.sync_all()).map_err(failed(&partial))?;
        fs::rename(&partial, &place).map_err(failed(&place))?;
        set_marker(&partial, false)
    }

    /// Removes what this run began.
    pub(super) fn discard(&self) {
        if let Self::Beside { partial, place: _, new: true, replaces: _ } = self {
            // The error to tell is the one that this is done for.
            let _ = fs::remove_file(partial).and_then(|()| fs::remove_file(marker(partial)));
        }
    }
}

/// Two exports into one file would mix their records.
fn locked(file: File, path: &Path) -> Result<File, TransferError> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(TransferError::Usage(format!("another export is writing {}; wait for it to finish", path.display())))
        }
        // Some file systems have no locks.
        Err(TryLockError::Error(_)) => Ok(file),
    }
}

fn go_on(path: &Path, place: OutputFile, export: &Export) -> Result<Begun, TransferError> {
    let ExportFormat::Text(format) = export.format else {
        return Err(TransferError::Usage("an RDB export cannot be resumed; pass --overwrite to start over".to_owned()));
    };
    let file = OpenOptions::new().write(true).open(path).map_err(failed(path))?;
    let file = locked(file, path)?;
    let Kept { end, keys, base64 } = kept(path, format)?;
    in_range(path, keys.as_ref(), &export.range)?;
    if keys.is_some() && base64.is_some_and(|base64| base64 != export.base64) {
        let (columns, advice) = if export.base64 { ("text", "omit --base64") } else { ("base64", "pass --base64") };
        return Err(TransferError::Usage(format!(
            "the columns of {} are {columns}: {advice} to resume",
            path.display()
        )));
    }
    Ok(Begun { file, place, keys, whole: Some(end.offset) })
}

/// An export of other keys is not gone on with: what lies between them would be written too, or left out.
fn in_range(path: &Path, keys: Option<&(Bytes, Bytes)>, range: &KeyRange) -> Result<(), TransferError> {
    let other = keys.and_then(|(first, last)| [first, last].into_iter().find(|key| !range.contains(key)));
    other.map_or(Ok(()), |key| {
        Err(TransferError::Usage(format!(
            "{} contains the key {}, which is outside the requested range: resume with the original range, or export to another file",
            path.display(),
            DisplayKey(key)
        )))
    })
}

/// Checks that a file starts as an export does, and returns whether its CSV columns are base64.
///
/// The reader accepts many more dialects, and appending to a file in one of them would corrupt it.
fn check_start(start: &[u8], format: FileFormat) -> Result<Option<bool>, LineError> {
    let refusal = |detail: &str| LineError::Bad { line: 1, detail: detail.to_owned() };
    match (format, start.first()) {
        // A crash can leave NUL bytes in place of unwritten data.
        (_, None) | (FileFormat::Jsonl, Some(b'{' | 0)) => Ok(None),
        (FileFormat::Jsonl, Some(_)) => Err(refusal("it does not start with a JSON object")),
        (FileFormat::Csv, Some(_)) => {
            let header = start.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
            let base64 = [false, true].into_iter().find(|base64| header == csv_header(*base64).as_bytes());
            base64.map(Some).ok_or_else(|| refusal("it does not start with the header of a plain CSV export"))
        }
    }
}

/// Reads an earlier export up to its last whole record; what follows it is torn.
fn kept(path: &Path, format: FileFormat) -> Result<Kept, TransferError> {
    let unreadable = |source| TransferError::Read { path: path.to_owned(), source };
    let not_an_export = |source| TransferError::NotAnExport { path: path.to_owned(), source };
    let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
    let length = file.get_ref().metadata().map_err(unreadable)?.len();
    let base64 = check_start(file.fill_buf().map_err(unreadable)?, format).map_err(not_an_export)?;
    let mut reader = RecordReader::new(file, format).map_err(not_an_export)?;
    let mut kept = Kept { end: Mark::BEGIN, keys: None, base64 };
    loop {
        match reader.next_record() {
            // The rest of a collection would come from another snapshot.
            Ok(Some(record)) if record.terminated && record.typed.as_ref().is_some_and(|part| part.more) => {}
            Ok(Some(record)) if record.terminated => {
                kept.end = record.end;
                let first = kept.keys.map_or_else(|| record.key.clone(), |(first, _)| first);
                kept.keys = Some((first, record.key));
            }
            Ok(Some(_)) if reader.mark().offset < length => {
                let line = reader.mark().line + 1;
                return Err(not_an_export(LineError::Bad { line, detail: "records share a line".to_owned() }));
            }
            Ok(_) | Err(LineError::Truncated { .. }) => return Ok(kept),
            Err(source) => {
                return if reader.skip_unterminated_line() { Ok(kept) } else { Err(not_an_export(source)) };
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn open(path: &Path, flag: &str) -> Result<Begun, TransferError> {
        OutputFile::open(&Export {
            file: path.to_owned(),
            range: KeyRange::all(),
            format: ExportFormat::Text(FileFormat::of(path)),
            base64: false,
            spreadsheet: false,
            consistent: flag == "consistent",
            resume: flag == "resume",
            overwrite: flag == "overwrite",
        })
    }

    #[test]
    fn resume_is_neither_suggested_nor_accepted_for_a_consistent_export() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let error = |flag: &str| open(&path, flag).unwrap_err().to_string();
        drop(open(&path, "consistent").unwrap());
        assert!(error("resume").contains("cannot be resumed"));
        assert!(!error("").contains("--resume"));
        drop(open(&path, "overwrite").unwrap());
        assert!(error("").contains("--resume"));
        assert!(!error("consistent").contains("--resume"));
        fs::remove_file(partial(&path)).unwrap();
        open(&path, "consistent").unwrap().place.complete().unwrap();
        assert!(!marker(&partial(&path)).exists());
    }

    #[test]
    fn a_file_is_replaced_once_the_new_export_is_whole_and_not_before() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        fs::write(&path, "old").unwrap();
        assert!(open(&path, "").is_err(), "unasked");
        let discarded = open(&path, "overwrite").unwrap();
        discarded.place.discard();
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), partial(&path).exists()), ("old", false));

        let mut begun = open(&path, "overwrite").unwrap();
        let record = "{\"key\":\"a\",\"value\":\"1\"}\n";
        std::io::Write::write_all(&mut begun.file, format!("{record}{{\"ke").as_bytes()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old", "a killed export replaces nothing");
        assert!(open(&path, "overwrite").is_err(), "two at once would mix their records");
        drop(begun);
        let mut resumed = open(&path, "resume").unwrap();
        assert_ne!(fs::read_to_string(partial(&path)).unwrap(), record, "who refuses to go on leaves it as it is");
        resumed.cut().unwrap();
        assert_eq!(resumed.keys, Some(("a".into(), "a".into())));
        resumed.place.discard();
        resumed.place.complete().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), record);
        assert!(!partial(&path).exists());
    }

    #[test]
    fn a_stopped_export_is_not_begun_anew_unasked() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        drop(open(&path, "").unwrap());
        assert!(open(&path, "").is_err(), "--resume goes on with it");
        let place = open(&path, "overwrite").unwrap().place;
        place.complete().unwrap();
        let place = open(&folder.path().join("other.jsonl"), "").unwrap().place;
        fs::write(folder.path().join("other.jsonl"), "came meanwhile").unwrap();
        assert!(place.complete().is_err());
        assert_eq!(fs::read_to_string(folder.path().join("other.jsonl")).unwrap(), "came meanwhile");
    }

    #[test]
    fn an_export_is_gone_on_with_in_the_columns_that_it_has() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.csv");
        fs::write(&path, "keyBase64,valueBase64\nYQ==,MQ==\n").unwrap();
        let error = open(&path, "resume").unwrap_err().to_string();
        assert!(error.contains("pass --base64"), "{error}");
    }

    #[test]
    fn a_device_is_written_to_and_never_removed() {
        let begun = open(Path::new("/dev/null"), "overwrite").unwrap();
        assert_eq!(begun.place, OutputFile::InPlace);
    }

    #[test]
    fn a_torn_export_is_kept_up_to_its_last_whole_record() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.jsonl");
        let whole = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n";
        for torn in ["", "{\"key\":\"c\",\"va", "{\"key\":\"c\",\"value\":\"3\"}"] {
            fs::write(&path, format!("{whole}{torn}")).unwrap();
            let kept = kept(&path, FileFormat::Jsonl).unwrap();
            assert_eq!(kept.end.offset, whole.len() as u64, "{torn}");
            assert_eq!(kept.keys, Some(("a".into(), "b".into())));
        }
        fs::write(&path, "").unwrap();
        assert_eq!(kept(&path, FileFormat::Jsonl).unwrap(), Kept { end: Mark::BEGIN, keys: None, base64: None });
    }

    #[test]
    fn an_export_of_other_keys_is_not_gone_on_with() {
        let range = KeyRange::new("g", "h").unwrap();
        let check = |first: &'static str, last: &'static str| {
            in_range(Path::new("out.jsonl"), Some(&(first.into(), last.into())), &range)
        };
        assert!(in_range(Path::new("out.jsonl"), None, &range).is_ok());
        assert!(check("g", "gz").is_ok());
        for (first, last) in [("a", "gz"), ("g", "h"), ("a", "z")] {
            assert!(check(first, last).is_err(), "{first} to {last}");
        }
    }

    #[test]
    fn a_file_that_is_no_export_is_not_cut() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("letter.jsonl");
        fs::write(&path, "dear reader,\n").unwrap();
        assert!(kept(&path, FileFormat::Jsonl).is_err());
        let record = r#"{"key":"a","value":"1"}"#;
        for (format, importable) in [
            (FileFormat::Jsonl, format!("[{record}]")),
            (FileFormat::Jsonl, format!("{record}{record}\n")),
            (FileFormat::Csv, "key;value\na;1\n".to_owned()),
            (FileFormat::Csv, "value,key\n1,a\n".to_owned()),
            (FileFormat::Csv, "\u{feff}key,value\n\"a\",\"'=1\"\n".to_owned()),
        ] {
            fs::write(&path, &importable).unwrap();
            assert!(kept(&path, format).is_err(), "{importable}");
        }
    }

    #[test]
    fn a_csv_export_that_is_cut_at_any_byte_keeps_its_whole_records() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out.csv");
        let (whole, last) = ("key,value\na,1\n", "\"b\n\"\"\",café\n");
        for length in 0..last.len() {
            for padding in [&b""[..], b"\0\0"] {
                fs::write(&path, [whole.as_bytes(), &last.as_bytes()[..length], padding].concat()).unwrap();
                assert_eq!(kept(&path, FileFormat::Csv).unwrap().end.offset, whole.len() as u64, "{length}");
            }
        }
    }
}
