//! The open connections of a node, for `CLIENT LIST` and `CLIENT KILL`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Handshake;
use crate::table::{Action, Local, Spec, Standalone};
use crate::tracking::Inbox;

pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: String,
    /// Cancelling it closes the connection.
    pub(crate) closed: CancellationToken,
    pub(crate) details: Mutex<Details>,
    /// The invalidations that other connections redirect to this one.
    pub(crate) redirected: Inbox,
    opened: Instant,
}

#[derive(Default)]
pub(crate) struct Details {
    pub(crate) name: String,
    pub(crate) user: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
    pub(crate) last_command: Option<(&'static str, Instant)>,
    /// Whether it has run a command that libraries do not send while they connect.
    pub(crate) has_left_handshake: bool,
    /// Whether a reply of its handshake has waited for the client's other connections.
    pub(crate) was_held: bool,
    pub(crate) database: u8,
    pub(crate) uses_resp3: bool,
    pub(crate) is_tracking: bool,
    /// Whether an edge relays the connection.
    pub(crate) is_relayed: bool,
    /// By [`Topic`](crate::Topic).
    pub(crate) subscriptions: [usize; 3],
}

impl Details {
    pub(crate) fn is_glide(&self) -> bool {
        self.library.starts_with("Glide")
    }
}

impl Client {
    pub(crate) fn ip(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(ip, _)| ip)
    }

    pub(crate) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    pub(crate) fn note_command(&self, spec: &Spec, started: Instant) {
        let mut details = self.details.lock();
        details.last_command = Some((spec.name, started));
        details.has_left_handshake |= !matches!(
            spec.action,
            Action::Standalone(Standalone::Auth | Standalone::Hello)
                | Action::Local(Local::Client | Local::Cluster | Local::Info | Local::Routing | Local::Select)
        );
    }

    pub(crate) fn is_subscriber(&self) -> bool {
        self.details.lock().subscriptions != [0; 3]
    }

    /// An edge that answers reads itself could put a reply into the middle of an invalidation.
    pub(crate) fn accepts_redirects(&self) -> bool {
        let details = self.details.lock();
        !details.is_relayed || details.is_tracking || details.subscriptions != [0; 3]
    }

    /// The client's line in `CLIENT LIST`.
    pub(crate) fn describe(&self, is_blocked: bool) -> String {
        let Self { id, address, opened, .. } = self;
        let is_subscriber = self.is_subscriber();
        let details = self.details.lock();
        let flags = [(is_subscriber, 'P'), (is_blocked, 'b'), (details.is_tracking, 't')];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let Details { name, user, library, library_version, database, subscriptions: [sub, psub, ssub], .. } =
            &*details;
        let (command, used) = details.last_command.unwrap_or(("NULL", *opened));
        let (age, idle, resp) =
            (opened.elapsed().as_secs(), used.elapsed().as_secs(), 2 + u8::from(details.uses_resp3));
        format!(
            "id={id} addr={address} name={name} age={age} idle={idle} flags={flags} db={database} sub={sub} psub={psub} ssub={ssub} \
             cmd={command} user={user} resp={resp} lib-name={library} lib-ver={library_version}\n"
        )
    }
}

pub(crate) struct Clients {
    last_id: AtomicU64,
    open: Mutex<BTreeMap<u64, Arc<Client>>>,
}

impl Clients {
    pub(crate) fn new(id_base: u64) -> Self {
        Self { last_id: AtomicU64::new(id_base), open: Mutex::default() }
    }

    pub(crate) fn add(&self, address: String, closed: CancellationToken, redirected: Inbox) -> Arc<Client> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let client = Client { id, address, closed, details: Mutex::default(), redirected, opened: Instant::now() };
        let client = Arc::new(client);
        self.open.lock().insert(id, Arc::clone(&client));
        client
    }

    pub(crate) fn remove(&self, id: u64) {
        self.open.lock().remove(&id);
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.open.lock().get(&id).cloned()
    }

    pub(crate) fn has_handshake(&self, Handshake { ip, library, min_age, max_age }: &Handshake) -> bool {
        // Ids ascend with time.
        let open = self.open.lock();
        open.values().rev().take_while(|client| client.age() <= *max_age).any(|client| {
            let details = client.details.lock();
            // valkey-glide asks all of its addresses, and rueidis may ask only one.
            let takes_part = details.was_held || !details.is_glide();
            let is_connecting = takes_part && !details.has_left_handshake && !details.is_relayed;
            is_connecting && client.age() >= *min_age && client.ip() == ip && details.library == *library
        })
    }

    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.open.lock().values().cloned().collect()
    }
}
