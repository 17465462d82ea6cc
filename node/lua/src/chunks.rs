//! Compiles sources, and caches the chunks of one VM.

use std::collections::VecDeque;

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
    /// The most recently used comes first. Most sources differ in length, so a scan is cheaper than hashing one.
    cache: VecDeque<(Vec<u8>, Function)>,
    source_bytes: usize,
}

impl Chunks {
    pub(crate) fn new(environment: Table) -> Self {
        Self { environment, cache: VecDeque::new(), source_bytes: 0 }
    }

    pub(crate) fn get(&mut self, lua: &Lua, source: &[u8], name: &str) -> Result<Function> {
        let index = self.cache.iter().position(|(cached, _)| cached == source);
        if let Some((source, chunk)) = index.and_then(|index| self.cache.remove(index)) {
            self.cache.push_front((source, chunk.clone()));
            return Ok(chunk);
        }
        let chunk = compile(lua, header::body(source), name, self.environment.clone())?;
        self.cache.push_front((source.to_vec(), chunk.clone()));
        self.source_bytes += source.len();
        while (self.cache.len() > MAX_CACHED_CHUNKS || self.source_bytes > MAX_CACHED_BYTES)
            && let Some((evicted, _)) = self.cache.pop_back()
        {
            self.source_bytes -= evicted.len();
        }
        Ok(chunk)
    }
}
