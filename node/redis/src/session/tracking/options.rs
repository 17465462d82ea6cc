//! The options of `CLIENT TRACKING ON`, with the errors of Valkey. Pure.

use bytes::Bytes;

use crate::error::{Error, Result, excerpt, integer};
use crate::session::{check_name, keyword};

const MAX_PREFIXES: usize = 64;

/// Which keys a connection tracks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Those that it reads.
    Reads,
    /// Those that it reads right after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it reads, except right after `CLIENT CACHING NO`.
    OptOut,
    /// All with its prefixes.
    Broadcast,
}

pub(super) struct Options {
    pub(super) mode: Mode,
    pub(super) prefixes: Vec<Bytes>,
    pub(super) redirect: Option<u64>,
    pub(super) no_loop: bool,
}

impl Options {
    pub(super) fn parse(mut args: &[Bytes]) -> Result<Self> {
        let mut options = Self { mode: Mode::Reads, prefixes: Vec::new(), redirect: None, no_loop: false };
        let (mut broadcast, mut opt_in, mut opt_out) = (false, false, false);
        while let [option, rest @ ..] = args {
            args = rest;
            match (keyword(option).as_str(), rest) {
                ("bcast", _) => broadcast = true,
                ("optin", _) => opt_in = true,
                ("optout", _) => opt_out = true,
                ("noloop", _) => options.no_loop = true,
                ("redirect", [_, ..]) if options.redirect.is_some() => {
                    return Err(Error::fixed("ERR A client can only redirect to a single other client"));
                }
                ("redirect", [id, rest @ ..]) => (options.redirect, args) = (Some(integer(id)?.cast_unsigned()), rest),
                ("prefix", [prefix, rest @ ..]) => {
                    check_name(prefix)?;
                    options.prefixes.push(Bytes::copy_from_slice(prefix));
                    args = rest;
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        options.mode = match (broadcast, opt_in, opt_out) {
            (false, ..) if !options.prefixes.is_empty() => {
                return Err(Error::fixed("ERR PREFIX option requires BCAST mode to be enabled"));
            }
            (false, false, false) => Mode::Reads,
            (false, true, false) => Mode::OptIn,
            (false, false, true) => Mode::OptOut,
            (true, false, false) => Mode::Broadcast,
            (false, true, true) => return Err(Error::fixed("ERR You can't specify both OPTIN mode and OPTOUT mode")),
            (true, ..) => return Err(Error::fixed("ERR OPTIN and OPTOUT are not compatible with BCAST")),
        };
        Ok(options)
    }

    /// Checks that a connection which tracks in this mode can switch to these options.
    pub(super) fn check_switch(&self, current: Mode) -> Result<()> {
        let modes = match (current, self.mode) {
            (Mode::Broadcast, Mode::Broadcast) => return Ok(()),
            (Mode::Broadcast, _) | (_, Mode::Broadcast) => "BCAST mode on/off",
            (Mode::OptIn, Mode::OptOut) | (Mode::OptOut, Mode::OptIn) => "OPTIN/OPTOUT mode",
            _ => return Ok(()),
        };
        let advice = "before disabling tracking for this client, and then re-enabling it with a different mode.";
        Err(format!("ERR You can't switch {modes} {advice}").into())
    }

    /// The prefixes to add to a connection's current ones.
    pub(super) fn added_prefixes(&self, current: &[Bytes]) -> Result<Vec<Bytes>> {
        if self.mode == Mode::Broadcast && self.prefixes.is_empty() {
            return Ok(Vec::from_iter(Some(Bytes::new()).filter(|all| !current.contains(all))));
        }
        if current.len() + self.prefixes.len() > MAX_PREFIXES {
            return Err(format!("ERR a connection can track at most {MAX_PREFIXES} prefixes").into());
        }
        for (index, prefix) in self.prefixes.iter().enumerate() {
            for (kind, others) in [("an existing", current), ("another provided", &self.prefixes[index + 1..])] {
                if let Some(other) = others.iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other))
                {
                    let (prefix, other) = (excerpt(prefix), excerpt(other));
                    let rule = "Prefixes for a single client must not overlap.";
                    return Err(format!("ERR Prefix '{prefix}' overlaps with {kind} prefix '{other}'. {rule}").into());
                }
            }
        }
        Ok(self.prefixes.clone())
    }
}
