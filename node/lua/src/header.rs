//! The shebang line of scripts and libraries.

use crate::errors::{RunError, line};

pub(crate) const INVALID_NAME: &str =
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";
const FLAG_NAMES: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The flags of a script or function: one bit for each of [`FLAG_NAMES`]. Only `no-writes` has an effect.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flags(u8);

impl Flags {
    /// Adds a flag, or returns `None` if it is unknown.
    pub(crate) fn with(self, name: &str) -> Option<Self> {
        FLAG_NAMES.iter().position(|known| *known == name).map(|bit| Self(self.0 | 1 << bit))
    }

    pub(crate) fn is_read_only(self) -> bool {
        self.0 & 1 != 0
    }

    pub(crate) fn names(self) -> Vec<String> {
        (0..).zip(FLAG_NAMES).filter(|(bit, _)| self.0 >> bit & 1 != 0).map(|(_, name)| name.to_owned()).collect()
    }
}

/// Whether a library or function may have this name.
pub(crate) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The source without its shebang. The line break stays, so that line numbers hold.
pub(crate) fn body(source: &[u8]) -> &[u8] {
    split(source).map_or(source, |(_, body)| body)
}

/// The flags of a script, or `None` if it has no shebang.
pub(crate) fn script_flags(source: &[u8]) -> Result<Option<Flags>, RunError> {
    if !source.starts_with(b"#!") {
        return Ok(None);
    }
    let (engine, options) = words(source).ok_or_else(|| RunError::script("Invalid script shebang"))?;
    if engine != "lua" {
        return Err(RunError::script(format!("Unexpected engine in script shebang: #!{engine}")));
    }
    let mut flags = Flags::default();
    for option in options {
        let Some(names) = option.strip_prefix("flags=") else {
            return Err(RunError::script(format!("Unknown lua shebang option: {option}")));
        };
        for name in names.split_terminator(',') {
            let unknown = || RunError::script(format!("Unexpected flag in script shebang: {name}"));
            flags = flags.with(name).ok_or_else(unknown)?;
        }
    }
    Ok(Some(flags))
}

pub(crate) fn library_name(source: &[u8]) -> Result<String, RunError> {
    if !source.starts_with(b"#!") {
        return Err(RunError::script("Missing library metadata"));
    }
    let (engine, options) = words(source).ok_or_else(|| RunError::script("Invalid library metadata"))?;
    let mut name = None;
    for option in &options {
        let Some((_, value)) = option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name")) else {
            return Err(RunError::script(format!("Invalid metadata value given: {option}")));
        };
        if name.replace(value).is_some() {
            return Err(RunError::script("Invalid metadata value, name argument was given multiple times"));
        }
    }
    match name {
        None => Err(RunError::script("Library name was not given")),
        Some(name) if !is_valid_name(name) => Err(RunError::script(INVALID_NAME)),
        Some(name) if engine.eq_ignore_ascii_case("lua") => Ok(name.to_owned()),
        Some(_) => Err(RunError::script(format!("Engine '{engine}' not found"))),
    }
}

fn split(source: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = source.strip_prefix(b"#!")?;
    rest.split_at_checked(rest.iter().position(|&byte| byte == b'\n')?)
}

/// The engine and the options. No valid word has a space, so quotes need not protect any.
fn words(source: &[u8]) -> Option<(String, Vec<String>)> {
    let shebang = line(split(source)?.0);
    let (engine, options) = shebang.split_once([' ', '\t']).unwrap_or((&shebang, ""));
    Some((engine.to_owned(), options.split_ascii_whitespace().map(unquote).collect::<Option<_>>()?))
}

fn unquote(word: &str) -> Option<String> {
    let Some(quote) = word.chars().find(|symbol| matches!(symbol, '"' | '\'')) else { return Some(word.to_owned()) };
    let (plain, quoted) = word.split_once(quote)?;
    Some([plain, quoted.strip_suffix(quote)?].concat())
}
