//! `CLIENT TRACKING` and its relatives: a connection's side of [`tracking`](crate::tracking).

mod delivery;
mod options;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use thermocline_structures::keys::{self, Listed};
use thermocline_structures::{Reply, events};

use self::options::{Mode, Options};
use super::{Session, bulks, count, database, keyword, map};
use crate::Permission;
use crate::clients::Client;
use crate::error::{Error, Result};
use crate::table::{Action, Call, Local};
use crate::tracking::{Inbox, Tracker};

/// Beyond this many names, a connection with `NOLOOP` is told of its own changes too.
const MAX_OWN_CHANGES: usize = 1024;

/// The state of a connection whose tracking is on.
pub(super) struct Caching {
    mode: Mode,
    prefixes: Vec<Bytes>,
    redirect: Option<(u64, Weak<Client>)>,
    no_loop: bool,
    /// `CLIENT CACHING` has reversed the mode's default for the next command.
    is_reversed: bool,
    inbox: Arc<Inbox>,
    /// `None` until it is needed, because some libraries turn tracking on for every connection.
    tracker: Option<Tracker>,
    /// With `BCAST` and `NOLOOP`, how often the connection has changed each name since the feed last reported it. That many reports are
    /// dropped. If one was of another client's change, the report of the connection's own change takes its place.
    own_changes: BTreeMap<Bytes, usize>,
}

impl Caching {
    const fn tracks_reads(&self) -> bool {
        match self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.is_reversed,
            Mode::OptOut => !self.is_reversed,
            Mode::Broadcast => false,
        }
    }

    fn flags(&self) -> impl Iterator<Item = &'static str> {
        let (mode, reversal) = match self.mode {
            Mode::Reads => (None, None),
            Mode::OptIn => (Some("optin"), Some("caching-yes")),
            Mode::OptOut => (Some("optout"), Some("caching-no")),
            Mode::Broadcast => (Some("bcast"), None),
        };
        let is_broken = self.redirect.as_ref().is_some_and(|(_, target)| target.strong_count() == 0);
        let (no_loop, broken) = (self.no_loop.then_some("noloop"), is_broken.then_some("broken_redirect"));
        [Some("on"), mode, reversal.filter(|_| self.is_reversed), no_loop, broken].into_iter().flatten()
    }
}

impl Session {
    pub(super) async fn set_tracking(&mut self, switch: &[u8], options: &[Bytes]) -> Result<()> {
        let options = Options::parse(options)?;
        match keyword(switch).as_str() {
            "on" => self.start_tracking(options).await,
            "off" => {
                self.stop_tracking();
                Ok(())
            }
            _ => Err(Error::SYNTAX),
        }
    }

    async fn start_tracking(&mut self, options: Options) -> Result<()> {
        const TOO_MANY_PREFIXES: Error = Error::fixed("ERR the node tracks too many distinct prefixes");
        let redirect = options.redirect.map(|id| self.redirect_target(id).map(|target| (id, target))).transpose()?;
        self.caching.iter().try_for_each(|caching| options.check_switch(caching.mode))?;
        let prefixes = options.added_prefixes(self.caching.as_ref().map_or(&[][..], |caching| &caching.prefixes))?;
        prefixes.iter().try_for_each(|prefix| self.require(Permission::Read(prefix)))?;
        let (Options { mode, no_loop, .. }, was_on) = (options, self.caching.is_some());
        let caching = self.caching.get_or_insert_with(|| Caching {
            mode,
            prefixes: Vec::new(),
            redirect: None,
            no_loop,
            is_reversed: false,
            inbox: Arc::new(Inbox::new(&self.frontend.pool)),
            tracker: None,
            own_changes: BTreeMap::new(),
        });
        if mode == Mode::Broadcast {
            let tracker = caching.tracker.get_or_insert_with(|| Tracker::new(&self.frontend, caching.inbox.clone()));
            if !tracker.add_prefixes(&prefixes) {
                self.caching.take_if(|_| !was_on);
                return Err(TOO_MANY_PREFIXES);
            }
            caching.prefixes.extend(prefixes);
            self.frontend.tracking.started().await;
        }
        (caching.mode, caching.redirect, caching.no_loop, caching.is_reversed) = (mode, redirect, no_loop, false);
        self.client.details.lock().is_tracking = true;
        Ok(())
    }

    pub(super) fn stop_tracking(&mut self) {
        self.caching = None;
        self.client.details.lock().is_tracking = false;
    }

    /// Another user's connection gets the same error as an unknown id, which prevents message injection and id enumeration.
    fn redirect_target(&self, id: u64) -> Result<Weak<Client>> {
        const MISSING: Error = Error::fixed(
            "ERR The client ID you want redirect to does not exist; it must be a connection of the same user to the same node",
        );
        const BEHIND_EDGE: Error =
            Error::fixed("ERR through an edge, a client must subscribe before it is redirected to");
        let user = self.client.details.lock().user.clone();
        let target =
            self.frontend.clients.get(id).filter(|target| target.details.lock().user == user).ok_or(MISSING)?;
        if id == self.client.id || target.accepts_redirects() { Ok(Arc::downgrade(&target)) } else { Err(BEHIND_EDGE) }
    }

    pub(super) fn set_caching(&mut self, answer: &[u8]) -> Result<()> {
        let caching = self.caching.as_mut().ok_or(Error::fixed(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ))?;
        match (keyword(answer).as_str(), caching.mode) {
            ("yes", Mode::OptIn) | ("no", Mode::OptOut) => caching.is_reversed = true,
            ("yes", _) => {
                return Err(Error::fixed(
                    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
                ));
            }
            ("no", _) => {
                return Err(Error::fixed(
                    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
                ));
            }
            _ => return Err(Error::SYNTAX),
        }
        self.batching.isolate_next();
        Ok(())
    }

    /// Ends the effect of `CLIENT CACHING`, which lasts for one command or transaction.
    pub(super) fn reset_caching(&mut self) {
        let is_unfinished = self.is_in_transaction() || self.is_parked();
        self.caching.iter_mut().for_each(|caching| caching.is_reversed &= is_unfinished);
    }

    pub(super) fn redirection(&self) -> Reply {
        let id = |caching: &Caching| count(caching.redirect.as_ref().map_or(0, |(id, _)| *id));
        self.caching.as_ref().map_or(Reply::Integer(-1), id)
    }

    pub(super) fn tracking_info(&self) -> Reply {
        let flags = self.caching.as_ref().map_or_else(|| vec!["off"], |caching| caching.flags().collect());
        let prefixes: BTreeSet<_> = self.caching.iter().flat_map(|caching| &caching.prefixes).cloned().collect();
        let flags = Reply::Set(flags.into_iter().map(Reply::bulk).collect());
        map([("flags", flags), ("redirect", self.redirection()), ("prefixes", bulks(prefixes))])
    }

    pub(super) fn tracks_prefixes(&self) -> bool {
        self.caching.as_ref().is_some_and(|caching| caching.mode == Mode::Broadcast)
    }

    pub(super) fn tracks_reads(&self) -> bool {
        self.caching.as_ref().is_some_and(Caching::tracks_reads)
    }

    /// Must precede each attempt of commands whose replies the client may cache.
    pub(super) async fn track_reads(&mut self, calls: &[Call]) {
        let Some(caching) = self.caching.as_mut().filter(|caching| caching.tracks_reads()) else { return };
        let keys = keys_of(calls, self.database, is_read);
        if keys.is_empty() {
            return;
        }
        let (frontend, is_first) = (&self.frontend, caching.tracker.is_none());
        let tracker = &*caching.tracker.get_or_insert_with(|| Tracker::new(frontend, caching.inbox.clone()));
        Box::pin(async {
            if is_first {
                frontend.tracking.started().await;
            }
            tracker.add_keys(&keys).await;
        })
        .await;
    }

    /// Invalidates the reads of a transaction that has itself asked to track them. That command runs only after the commit.
    pub(super) fn invalidate_untracked(&self, calls: &[Call]) {
        let Some(caching) = self.caching.as_ref().filter(|caching| caching.tracks_reads() || self.tracks_prefixes())
        else {
            return;
        };
        if calls.iter().any(|call| matches!(call.spec.action, Action::Local(Local::Client))) {
            keys_of(calls, self.database, is_read).iter().for_each(|(_, name)| caching.inbox.push(name));
        }
    }

    /// The event flag that makes a program report its changes, if this node needs them sooner or more exactly than the feed has them.
    pub(super) fn change_report_flag(&self, calls: &[Call]) -> u16 {
        if !self.frontend.tracking.is_active() {
            return 0;
        }
        let written = keys_of(calls, self.database, is_write);
        let is_needed = self.caching.as_ref().is_some_and(|caching| caching.no_loop) || {
            let table = self.frontend.tracking.table.lock();
            written.iter().any(|(key, _)| table.contains(key))
        };
        if is_needed { events::REPORT_CHANGES } else { 0 }
    }

    /// Implements `NOLOOP` for the stored keys that these commands have changed.
    pub(super) fn note_own_changes(&mut self, calls: &[Call], changed: &[Bytes]) {
        let Some(caching) = self.caching.as_mut().filter(|caching| caching.no_loop) else { return };
        let names = changed.iter().filter_map(|key| match keys::listed(key) {
            Listed::Name(_, name) => Some(name),
            _ => None,
        });
        if caching.mode == Mode::Broadcast {
            for name in names.filter(|name| caching.prefixes.iter().any(|prefix| name.starts_with(prefix))) {
                if caching.own_changes.len() < MAX_OWN_CHANGES {
                    *caching.own_changes.entry(Bytes::copy_from_slice(&name)).or_default() += 1;
                }
            }
        } else if !calls.iter().any(is_read) {
            // As in Redis, the write has ended the tracking of its key. A read in the same program must still learn that.
            let names: BTreeSet<Bytes> = names.collect();
            caching.inbox.remove(|name| names.contains(name));
        }
    }
}

/// A script counts as a read of its declared keys.
fn is_read(call: &Call) -> bool {
    call.is_script() || matches!(call.spec.action, Action::Data(command) if command.is_read_only())
}

fn is_write(call: &Call) -> bool {
    matches!(call.spec.action, Action::Data(command) if !command.is_read_only())
}

/// The stored keys and the names of the selected commands, which start in the database `current`.
fn keys_of(calls: &[Call], mut current: u8, is_selected: fn(&Call) -> bool) -> Vec<(Bytes, Bytes)> {
    let mut found = Vec::new();
    for call in calls {
        if matches!(call.spec.action, Action::Local(Local::Select)) {
            current = database(&call.args()[0]).unwrap_or(current);
        } else if is_selected(call) {
            let names = call.keys().into_iter().filter(|name| name.len() <= keys::MAX_NAME_BYTES);
            found.extend(names.map(|name| (keys::stored(current, &name), name)));
        }
    }
    found
}
