//! The scripts that `EVALSHA` can name. Each is a replicated record, and every node caches the sources that it uses.

use std::time::Duration;

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use thermocline_structures::{Entry, Kind, keys};
use tokio::time::timeout;

use crate::Frontend;
use crate::error::{Error, Result};
use crate::signals::Signal;

const CACHE_BYTES: usize = 16 << 20;
/// The memory of a cache entry besides its source.
const ENTRY_OVERHEAD: usize = 192;
const TEMPORARY_TTL_MS: u64 = 24 * 60 * 60 * 1000;
/// What a node may store per [`TEMPORARY_TTL_MS`]. Users without write permission store temporary scripts too.
const TEMPORARY_QUOTA_BYTES: usize = 64 << 20;
/// `EVAL` runs without storing its script if that takes longer than this.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
const NO_SCRIPT: Error = Error::fixed("NOSCRIPT No matching script. Please use EVAL.");
const OVER_QUOTA: Error = Error::fixed("ERR this node has stored its daily 64 MiB of temporary scripts; use EVAL");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    UntilFlush,
    /// Keeps applications that generate their scripts from filling the cluster.
    Temporary,
}

/// A node's cache of sources, by the keys of their records.
#[derive(Default)]
pub(crate) struct Registry {
    cache: Mutex<Cache>,
    quota: Mutex<Quota>,
}

#[derive(Default)]
struct Quota {
    day: u64,
    used: usize,
}

impl Quota {
    fn take(&mut self, now_ms: u64, bytes: usize) -> Result<()> {
        let day = now_ms / TEMPORARY_TTL_MS;
        let used = bytes + if day == self.day { self.used } else { 0 };
        if used > TEMPORARY_QUOTA_BYTES {
            return Err(OVER_QUOTA);
        }
        *self = Self { day, used };
        Ok(())
    }
}

struct Cache {
    sources: LruCache<Bytes, Bytes>,
    bytes: usize,
}

impl Default for Cache {
    fn default() -> Self {
        Self { sources: LruCache::unbounded(), bytes: 0 }
    }
}

impl Registry {
    pub(crate) fn forget(&self) {
        *self.cache.lock() = Cache::default();
    }

    pub(crate) fn count(&self) -> usize {
        self.cache.lock().sources.len()
    }

    fn get(&self, key: &Bytes) -> Option<Bytes> {
        self.cache.lock().sources.get(key).cloned()
    }

    /// Copies the source, which may be a slice of a larger buffer.
    fn insert(&self, key: Bytes, source: &[u8]) {
        let (copy, size) = (Bytes::copy_from_slice(source), |source: &[u8]| source.len() + ENTRY_OVERHEAD);
        let Cache { sources, bytes } = &mut *self.cache.lock();
        *bytes += size(source);
        *bytes -= sources.put(key, copy).map_or(0, |replaced| size(&replaced));
        while *bytes > CACHE_BYTES
            && let Some((_, evicted)) = sources.pop_lru()
        {
            *bytes -= size(&evicted);
        }
    }
}

fn is_digest(text: &[u8]) -> bool {
    text.len() == 40 && text.iter().all(u8::is_ascii_hexdigit)
}

fn record_key(digest: &[u8]) -> Bytes {
    keys::system(&[b"s", &digest.to_ascii_lowercase()[..]].concat())
}

impl Frontend {
    /// The source of the script with this SHA-1.
    pub(crate) async fn script(&self, digest: &[u8]) -> Result<Bytes> {
        let key = is_digest(digest).then(|| record_key(digest)).ok_or(NO_SCRIPT)?;
        if let Some(source) = self.registry.get(&key) {
            return Ok(source);
        }
        let source = self.storage.get(key.clone()).await?.ok_or(NO_SCRIPT)?.value;
        self.registry.insert(key, &source);
        Ok(source)
    }

    /// Bypasses the cache, because a client takes the answer to hold for every node.
    pub(crate) async fn has_scripts(&self, digests: &[Bytes]) -> Result<Vec<bool>> {
        let keys = digests.iter().filter(|digest| is_digest(digest)).map(|digest| record_key(digest)).collect();
        let mut exists = self.storage.versions(keys).await?.into_iter().map(|(_, version)| version.is_some());
        Ok(digests.iter().map(|digest| is_digest(digest) && exists.next() == Some(true)).collect())
    }

    /// Stores a script for all nodes, and returns its SHA-1.
    pub(crate) async fn load_script(&self, source: &Bytes, retention: Retention) -> Result<String> {
        self.compile(source, thermocline_lua::check).await?;
        let digest = thermocline_lua::sha1_hex(source);
        let key = record_key(digest.as_bytes());
        self.store_script(key.clone(), source, retention).await?;
        self.registry.insert(key, source);
        Ok(digest)
    }

    /// Makes the script of an `EVAL` available to `EVALSHA`.
    pub(crate) async fn remember_script(&self, source: &Bytes) {
        let key = record_key(thermocline_lua::sha1_hex(source).as_bytes());
        if self.registry.get(&key).is_none() && self.compile(source, thermocline_lua::check).await.is_ok() {
            // After a failure, other nodes answer `NOSCRIPT`, and the client sends the source again.
            let _ = timeout(STORE_TIMEOUT, self.store_script(key.clone(), source, Retention::Temporary)).await;
            self.registry.insert(key, source);
        }
    }

    pub(crate) async fn flush_scripts(&self) -> Result<()> {
        self.storage.delete_range(keys::system(b"s"), keys::system(b"t")).await?;
        self.registry.forget();
        self.broadcast(Signal::Scripts).await;
        Ok(())
    }

    /// Writes only if it must, so that an application with known scripts can start while the tiers are full.
    async fn store_script(&self, key: Bytes, source: &Bytes, retention: Retention) -> Result<()> {
        let (expected, expires_at_ms) = match (self.storage.get(key.clone()).await?, retention) {
            (Some(Entry { expires_at_ms: 0, .. }), _) | (Some(_), Retention::Temporary) => return Ok(()),
            (_, Retention::UntilFlush) => (Vec::new(), 0),
            (None, Retention::Temporary) => {
                let now_ms = self.host.now_ms();
                self.registry.quota.lock().take(now_ms, source.len() + ENTRY_OVERHEAD)?;
                (vec![(key.clone(), None)], now_ms + TEMPORARY_TTL_MS)
            }
        };
        let entry = Entry { value: source.clone(), version: 0, expires_at_ms, kind: Kind::Plain };
        self.storage.commit(expected, vec![(key, Some(entry))]).await?;
        Ok(())
    }

    /// Runs Lua's compiler off the async workers.
    pub(crate) async fn compile<T: Send + 'static>(
        &self,
        source: &Bytes,
        compiler: fn(&[u8]) -> Result<T, String>,
    ) -> Result<T> {
        let (source, _permit) = (source.clone(), self.compilers.acquire().await);
        let compiled = tokio::task::spawn_blocking(move || compiler(&source)).await;
        Ok(compiled.map_err(|error| format!("ERR cannot compile the script: {error}"))??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_of_temporary_scripts_renews_daily() {
        let mut quota = Quota::default();
        let taken = [0, 1, 2, TEMPORARY_TTL_MS].map(|now_ms| quota.take(now_ms, TEMPORARY_QUOTA_BYTES / 2).is_ok());
        assert_eq!(taken, [true, true, false, true]);
    }

    #[test]
    fn a_full_cache_evicts_the_least_recently_used_source() {
        let (registry, source) = (Registry::default(), vec![b' '; CACHE_BYTES / 3]);
        for key in ["a", "b", "b"] {
            registry.insert(key.into(), &source);
        }
        registry.get(&"a".into());
        registry.insert("c".into(), &source);
        assert_eq!(["a", "b", "c"].map(|key| registry.get(&key.into()).is_some()), [true, false, true]);
    }
}
