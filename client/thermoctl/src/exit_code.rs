//! The exit codes of `thermoctl`: a contract with scripts. They are documented in `thermoctl --help`.

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ExitCode {
    /// Done.
    Success = 0,
    /// Failed; the message says why.
    Failed = 1,
    /// The command line or a file given to it is wrong; nothing was attempted.
    Usage = 2,
    /// The key or object does not exist.
    NotFound = 3,
    /// A condition did not hold; nothing was written.
    ConditionFailed = 4,
    /// Not reachable, too busy or not in time; nothing was changed, try again later.
    Unavailable = 5,
    /// An import or export stopped before its end; `--resume` continues it.
    Partial = 6,
    /// A write or another change may or may not have been made, or only a part of it was.
    OutcomeUnknown = 7,
    /// Stopped by Ctrl-C.
    Interrupted = 130,
}

/// The text under `--help`.
pub const EXIT_CODE_HELP: &str = "\
Exit codes:
    0  success
    1  failure
    2  invalid command line, file or manifest
    3  not found
    4  a condition did not hold; nothing was written
    5  unavailable, overloaded or timed out; nothing was changed
    6  an import or export stopped early, and --resume continues it; or it left out what its warnings name
    7  the outcome is unknown, or the change was made in part; the message says which
  130  interrupted";

impl ExitCode {
    /// That of another run of this program; `None` where a signal ended it.
    #[must_use]
    pub fn of(code: Option<i32>) -> Self {
        let known = [
            Self::Success,
            Self::Usage,
            Self::NotFound,
            Self::ConditionFailed,
            Self::Unavailable,
            Self::Partial,
            Self::OutcomeUnknown,
            Self::Interrupted,
        ];
        known.into_iter().find(|known| Some(*known as i32) == code).unwrap_or(Self::Failed)
    }
}

impl From<ExitCode> for std::process::ExitCode {
    fn from(code: ExitCode) -> Self {
        Self::from(code as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_names_every_code() {
        for code in [
            ExitCode::Success,
            ExitCode::Failed,
            ExitCode::Usage,
            ExitCode::NotFound,
            ExitCode::ConditionFailed,
            ExitCode::Unavailable,
            ExitCode::Partial,
            ExitCode::OutcomeUnknown,
            ExitCode::Interrupted,
        ] {
            let number = format!(" {} ", code as u8);
            assert!(EXIT_CODE_HELP.contains(&number), "{code:?}");
        }
    }
}
