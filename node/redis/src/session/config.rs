//! `CONFIG`. Manifests configure the cluster, so only `notify-keyspace-events` and the parameters of the slow log have an effect.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use thermocline_structures::{Reply, events, glob_matches, keys, parse_integer};

use super::{Session, check_name, help, keyword, map};
use crate::Permission;
use crate::error::{Error, Result, excerpt};
use crate::slow_log::MAX_LEN;

const FORMS: &[&str] = &["GET <pattern> ...", "RESETSTAT", "SET <parameter> <value> ..."];
const EVENTS: &str = "notify-keyspace-events";
const EVICTION_POLICY: &str = "maxmemory-policy";
const SLOW_THRESHOLD: &str = "slowlog-log-slower-than";
const SLOW_MAX_LEN: &str = "slowlog-max-len";

/// Parameters that tune the in-memory encodings of Redis, with its defaults. A node remembers their values, and nothing uses them.
const ENCODING_PARAMETERS: [(&str, i64); 17] = [
    ("hash-max-listpack-entries", 512),
    ("hash-max-listpack-value", 64),
    ("hash-max-ziplist-entries", 512),
    ("hash-max-ziplist-value", 64),
    ("hll-sparse-max-bytes", 3000),
    ("list-compress-depth", 0),
    ("list-max-listpack-size", -2),
    ("list-max-ziplist-size", -2),
    ("set-max-intset-entries", 512),
    ("set-max-listpack-entries", 128),
    ("set-max-listpack-value", 64),
    ("stream-node-max-bytes", 4096),
    ("stream-node-max-entries", 100),
    ("zset-max-listpack-entries", 128),
    ("zset-max-listpack-value", 64),
    ("zset-max-ziplist-entries", 128),
    ("zset-max-ziplist-value", 64),
];

/// The validated effects of one `CONFIG SET`.
#[derive(Default)]
struct Changes {
    events: Option<u16>,
    slow_threshold_us: Option<i64>,
    slow_max_len: Option<usize>,
    encodings: BTreeMap<String, i64>,
}

impl Changes {
    fn parse(pairs: &[[Bytes; 2]], current: &BTreeMap<&str, String>) -> Result<Self> {
        let mut changes = Self::default();
        for [name, value] in pairs {
            let unknown = || format!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", excerpt(name));
            let (&name, current) = current.get_key_value(keyword(name).as_str()).ok_or_else(unknown)?;
            let failed =
                |reason: &str| format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}");
            if name == EVENTS {
                let invalid = || failed("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");
                changes.events = Some(events::parse(value).ok_or_else(invalid)?);
            } else if name == SLOW_THRESHOLD {
                let invalid = || failed("argument must be a number of microseconds, or -1");
                changes.slow_threshold_us = Some(parse_integer(value).filter(|us| *us >= -1).ok_or_else(invalid)?);
            } else if name == SLOW_MAX_LEN {
                let invalid = || failed(&format!("argument must be between 0 and {MAX_LEN} inclusive"));
                let length = parse_integer(value).and_then(|length| usize::try_from(length).ok());
                changes.slow_max_len = Some(length.filter(|length| *length <= MAX_LEN).ok_or_else(invalid)?);
            } else if ENCODING_PARAMETERS.iter().any(|(known, _)| *known == name) {
                let invalid = || failed("argument couldn't be parsed into an integer");
                changes.encodings.insert(without_alias(name), parse_integer(value).ok_or_else(invalid)?);
            } else if !value.eq_ignore_ascii_case(current.as_bytes()) {
                let hint = if name == EVICTION_POLICY { "; set spec.eviction of the StorageCluster" } else { "" };
                return Err(failed(&format!("can't set immutable config{hint}")).into());
            }
        }
        Ok(changes)
    }
}

fn without_alias(name: &str) -> String {
    name.replace("ziplist", "listpack")
}

impl Session {
    pub(super) async fn config_command(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), args) {
            ("get", []) => Err(Error::arity("config|get")),
            ("get", patterns) => self.get_parameters(patterns).await,
            ("resetstat", []) => {
                self.require(Permission::Admin)?;
                self.frontend.statistics.reset();
                let rejected = self.frontend.host.usage().rejected_connections;
                self.frontend.statistics.rejected_before_reset.store(rejected, Ordering::Relaxed);
                Ok(Reply::OK)
            }
            ("set", _) => self.set_parameters(args).await.map(|()| Reply::OK),
            ("help", []) => Ok(help("CONFIG", FORMS)),
            _ => Err(Error::usage("CONFIG", subcommand)),
        }
    }

    async fn get_parameters(&self, patterns: &[Bytes]) -> Result<Reply> {
        patterns.iter().try_for_each(|pattern| check_name(pattern))?;
        let patterns: Vec<_> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
        let mut parameters = self.parameters();
        parameters.retain(|name, _| patterns.iter().any(|pattern| glob_matches(pattern, name.as_bytes())));
        if let Some(flags) = parameters.get_mut(EVENTS) {
            *flags = events::format(self.frontend.loaded_events().await);
        }
        Ok(map(parameters.into_iter().map(|(name, value)| (name, Reply::bulk(value)))))
    }

    async fn set_parameters(&self, args: &[Bytes]) -> Result<()> {
        let (pairs @ [_, ..], []) = args.as_chunks() else { return Err(Error::arity("config|set")) };
        let Changes { events, slow_threshold_us, slow_max_len, encodings } = Changes::parse(pairs, &self.parameters())?;
        self.require(Permission::Write(b""))?;
        if slow_threshold_us.is_some() || slow_max_len.is_some() {
            self.require(Permission::Admin)?;
        }
        if let Some(events) = events {
            self.frontend.storage.require_v2_programs().await?;
            self.frontend.set_events(events).await?;
        }
        if let Some(log) = self.frontend.host.slow_log() {
            log.configure(slow_threshold_us, slow_max_len);
        }
        self.frontend.encoding_parameters.lock().extend(encodings);
        Ok(())
    }

    fn parameters(&self) -> BTreeMap<&'static str, String> {
        let status = self.frontend.host.status();
        let actual = [
            ("appendfsync", "always"),
            ("appendonly", "yes"),
            ("cluster-enabled", "no"),
            ("databases", &keys::DATABASES.to_string()),
            ("maxclients", &status.max_clients.to_string()),
            ("maxmemory", &status.memory_limit_bytes.to_string()),
            (EVICTION_POLICY, self.frontend.host.eviction_policy()),
            (EVENTS, &events::format(self.frontend.events())),
            ("port", &status.port.to_string()),
            ("proto-max-bulk-len", &self.frontend.max_string_bytes().to_string()),
            ("save", ""),
            ("timeout", "0"),
        ];
        let slow_log = self.frontend.host.slow_log().map(|log| {
            let (threshold_us, max_len) = log.settings();
            [(SLOW_THRESHOLD, threshold_us.to_string()), (SLOW_MAX_LEN, max_len.to_string())]
        });
        let changed = self.frontend.encoding_parameters.lock();
        let encoding = |(name, default)| (name, changed.get(&without_alias(name)).unwrap_or(&default).to_string());
        actual
            .into_iter()
            .map(|(name, value)| (name, value.to_owned()))
            .chain(ENCODING_PARAMETERS.map(encoding))
            .chain(slow_log.into_iter().flatten())
            .collect()
    }
}
