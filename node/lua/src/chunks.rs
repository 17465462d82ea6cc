//! Compiles sources, and caches the chunks of one VM.

use lru::LruCache;
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, Result, Table};

use crate::{budget, header};

/// The compiler cannot be interrupted, and is quadratic in the worst case.
const MAX_SOURCE_BYTES: usize = 1 << 20;
const LONG_SOURCE_BYTES: usize = 32 << 10;
const MAX_CACHED_CHUNKS: usize = 128;
const MAX_CACHED_BYTES: usize = 2 << 20;

/// Compiles text, never bytecode. An invalid source gives [`Error::SyntaxError`].
pub(crate) fn compile(lua: &Lua, source: &[u8], name: &str, environment: Table) -> Result<Function> {
    if source.len() > MAX_SOURCE_BYTES {
        let message = format!("the source is larger than {} MiB", MAX_SOURCE_BYTES >> 20);
        return Err(Error::SyntaxError { message, incomplete_input: false });
    }
    if source.len() > LONG_SOURCE_BYTES {
        budget::before_long_work(lua)?;
    }
    // Lua 5.1.5's parser does not anchor the chunk name, so a collection could free it while it is in use.
    lua.gc_stop();
    let chunk = lua.load(source).set_name(name).set_mode(ChunkMode::Text).set_environment(environment).into_function();
    lua.gc_restart();
    chunk
}

/// Chunks by source. No shebang is valid for both a script and a library, so the two kinds never share an entry.
pub(crate) struct Chunks {
    environment: Table,
    cache: LruCache<Vec<u8>, Function>,
    source_bytes: usize,
}

impl Chunks {
    pub(crate) fn new(environment: Table) -> Self {
        Self { environment, cache: LruCache::unbounded(), source_bytes: 0 }
    }

    pub(crate) fn get(&mut self, lua: &Lua, source: &[u8], name: &str) -> Result<Function> {
        if let Some(chunk) = self.cache.get(source) {
            return Ok(chunk.clone());
        }
        let chunk = compile(lua, header::body(source), name, self.environment.clone())?;
        self.cache.put(source.to_vec(), chunk.clone());
        self.source_bytes += source.len();
        while (self.cache.len() > MAX_CACHED_CHUNKS || self.source_bytes > MAX_CACHED_BYTES)
            && let Some((evicted, _)) = self.cache.pop_lru()
        {
            self.source_bytes -= evicted.len();
        }
        Ok(chunk)
    }
}
