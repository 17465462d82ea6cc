//! Programs: commands that run atomically, encoded for the Raft log. See `docs/internals/redis-format.md`.

use bytes::{Buf, BufMut, Bytes};

use crate::layout::validate_key;
use crate::limits::MAX_VALUE_BYTES;
use crate::options::take_database;
use crate::wire::{put_bytes, put_len, put_words, take_bytes, take_flag, take_len, take_words};
use crate::{Command, DeadlineRules, Options, Protocol, Reply, keys, lookup};

// A version covers the encoding and the behaviour of every command, since replicas must compute the same changes.
const VERSION_1: u8 = 1;
const VERSION_2: u8 = 2;
const VERSION_3: u8 = 3;
/// The offset of the flag for [`is_dynamic`]: after version, protocol and seed.
const DYNAMIC_AT: usize = 10;

const COMMAND: u8 = 1;
const REPLY: u8 = 2;
const WATCH_ABSENT: u8 = 3;
const WATCH_VERSION: u8 = 4;
const SELECT: u8 = 5;
const RULES: u8 = 6;
/// Replaces the first argument of the preceding command with that of an earlier one: a script's source, in a batch of calls.
const SAME_SOURCE: u8 = 7;
const MAX_SHARED_SOURCES: usize = 32;

/// Builds the code that [`run`](crate::run) executes: one command, a pipeline or a `MULTI` block.
#[derive(Clone, Debug)]
pub struct Program {
    code: Vec<u8>,
    protocol: Protocol,
    /// The database of the next command; `None` in version 1.
    database: Option<u8>,
    keys: Vec<Bytes>,
    /// The first argument of some dynamic commands, with the offset of their words in the code.
    sources: Vec<(Bytes, usize)>,
    read_only: bool,
    adds_data: bool,
}

impl Program {
    /// An empty version 1 program. `seed` must be freshly random: it names new element records and drives sampling.
    pub fn new(protocol: Protocol, seed: u64) -> Self {
        Self::with_capacity(protocol, seed, 0)
    }

    /// As [`new`](Self::new), with room for this many bytes of commands.
    #[doc(hidden)]
    pub fn with_capacity(protocol: Protocol, seed: u64, bytes: usize) -> Self {
        Self::with_version(VERSION_1, protocol, seed, bytes)
    }

    /// An empty program of version 2 or 3, with room for this many bytes of commands.
    #[doc(hidden)]
    pub fn with_options(protocol: Protocol, seed: u64, bytes: usize, options: &Options) -> Self {
        let version = if options.is_v3 { VERSION_3 } else { VERSION_2 };
        let mut program = Self::with_version(version, protocol, seed, bytes);
        program.database = Some(options.database);
        program.code.push(false.into());
        options.encode(&mut program.code);
        program
    }

    fn with_version(version: u8, protocol: Protocol, seed: u64, bytes: usize) -> Self {
        let mut code = Vec::with_capacity(bytes + 64);
        code.extend([version, if protocol == Protocol::Resp3 { 3 } else { 2 }]);
        code.put_u64(seed);
        Self {
            code,
            protocol,
            database: None,
            keys: Vec::new(),
            sources: Vec::new(),
            read_only: true,
            adds_data: false,
        }
    }

    /// Appends a command; `args` starts with its name. An invalid command gets an error reply when it runs.
    pub fn push(&mut self, args: &[Bytes]) {
        if let Some(command) = args.first().and_then(|name| lookup(name)) {
            self.read_only &= command.is_read_only();
            self.adds_data |= command.adds_data();
            self.declare_keys(command, args);
            if self.database.is_some() && command.is_dynamic(args) {
                return self.push_dynamic(args);
            }
        }
        self.push_words(args);
    }

    fn push_words(&mut self, words: &[Bytes]) {
        self.code.push(COMMAND);
        put_words(&mut self.code, words);
    }

    fn push_dynamic(&mut self, args: &[Bytes]) {
        if let Some(flag) = self.code.get_mut(DYNAMIC_AT) {
            (*flag, self.read_only) = (true.into(), false);
        }
        let [name, source, rest @ ..] = args else { return self.push_words(args) };
        if let Some(&(_, offset)) = self.sources.iter().find(|(earlier, _)| earlier == source) {
            self.push_words(&[&[name.clone(), Bytes::new()], rest].concat());
            self.code.push(SAME_SOURCE);
            return put_len(&mut self.code, offset);
        }
        if self.sources.len() < MAX_SHARED_SOURCES {
            self.sources.push((source.clone(), self.code.len() + 1));
        }
        self.push_words(args);
    }

    fn declare_keys(&mut self, command: &Command, args: &[Bytes]) {
        let Some(selected) = self.database else {
            return self.keys.extend(command.key_args(args).filter(|key| validate_key(key).is_ok()).cloned());
        };
        let names = command.key_args(args).map(|name| (selected, name)).chain(command.foreign_key(args));
        for (database, name) in names.filter(|(_, name)| name.len() <= keys::MAX_NAME_BYTES) {
            let key = keys::stored(database, name);
            let name_record = keys::name_record(&key);
            self.keys.push(key);
            self.keys.extend(name_record);
        }
    }

    /// Selects the database of the following commands, without a reply. Version 1 has only database 0; selecting a database
    /// that does not exist makes the program malformed.
    #[doc(hidden)]
    pub fn select(&mut self, database: u8) {
        if database != self.database.unwrap_or(0) {
            self.code.extend([SELECT, database]);
            self.database = self.database.and(Some(database));
        }
    }

    /// Appends a constant reply, for a command that the caller has answered.
    pub fn push_reply(&mut self, reply: &Reply) {
        let mut encoded = Vec::new();
        reply.encode(self.protocol, &mut encoded);
        self.push_encoded_reply(&encoded);
    }

    pub(crate) fn push_encoded_reply(&mut self, encoded: &[u8]) {
        self.code.push(REPLY);
        put_bytes(&mut self.code, encoded);
    }

    /// Makes the whole program conditional on the version of a stored key, or on its absence. Ignores an invalid key.
    pub fn watch(&mut self, key: Bytes, version: Option<u64>) {
        if validate_key(&key).is_err() {
            return;
        }
        self.code.push(if version.is_some() { WATCH_VERSION } else { WATCH_ABSENT });
        put_bytes(&mut self.code, &key);
        if let Some(version) = version {
            self.code.put_u64(version);
        }
        self.keys.push(key);
    }

    /// The stored keys named or watched, with repeats. Unless it is dynamic, the program touches only these and their elements.
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// See [`is_dynamic`].
    #[doc(hidden)]
    pub fn is_dynamic(&self) -> bool {
        is_dynamic(&self.code)
    }

    /// Whether all commands are read-only and their keys are known.
    pub fn is_read_only(&self) -> bool {
        self.read_only
    }

    /// Whether one of the commands can add data.
    pub fn adds_data(&self) -> bool {
        self.adds_data
    }

    /// The size of the code in bytes.
    pub fn size(&self) -> usize {
        self.code.len()
    }

    /// The code.
    pub fn encode(&self) -> Bytes {
        Bytes::copy_from_slice(&self.code)
    }

    /// The keys and the code, without a copy.
    #[doc(hidden)]
    pub fn into_parts(self) -> (Vec<Bytes>, Bytes) {
        (self.keys, self.code.into())
    }
}

/// Whether a program finds keys as it runs: it has a script, or a `SORT` with patterns. Only a leader may run it.
pub fn is_dynamic(code: &[u8]) -> bool {
    is_v2(code) && code.get(DYNAMIC_AT) == Some(&true.into())
}

pub(crate) fn is_v2(code: &[u8]) -> bool {
    matches!(code.first(), Some(&(VERSION_2 | VERSION_3)))
}

/// Version 2 code that runs under `rules`.
pub(crate) fn with_rules(code: Bytes, rules: &DeadlineRules) -> Bytes {
    let mut code = Vec::from(code);
    code.push(RULES);
    rules.encode(&mut code);
    code.into()
}

/// Code that finds the watched `key` changed, whatever its record is. Internal to Thermocline's crates.
pub fn with_failed_watch(code: &[u8], key: &[u8]) -> Bytes {
    let mut code = [code, &[WATCH_VERSION]].concat();
    put_bytes(&mut code, key);
    // No record has this version.
    code.put_u64(0);
    code.into()
}

/// Whether a program does nothing but remove data, read it or change its expiry: none of its commands adds data.
pub fn only_deletes(code: &Bytes) -> bool {
    decode(code).is_some_and(|program| {
        program.steps.iter().all(|step| match step {
            Step::Command(args) => !args.first().and_then(|name| lookup(name)).is_some_and(Command::adds_data),
            Step::Reply(_) | Step::Select(_) => true,
        })
    })
}

/// Whether a version 3 program has an argument that no record can hold, so that it will stage. Internal to Thermocline's crates.
pub fn has_oversized_argument(code: &Bytes) -> bool {
    let is_oversized =
        |step: &Step| matches!(step, Step::Command(words) if words.iter().any(|word| word.len() > MAX_VALUE_BYTES));
    code.len() > MAX_VALUE_BYTES
        && decode(code).is_some_and(|program| program.context.options.is_v3 && program.steps.iter().any(is_oversized))
}

/// Whether a program may read the value of a string. Internal to Thermocline's crates.
pub fn needs_values(code: &Bytes) -> bool {
    let ignores_values = |command: &Command| matches!(command.name, "del" | "exists" | "msetnx" | "touch" | "unlink");
    decode(code).is_some_and(|program| {
        program.steps.iter().any(|step| match step {
            Step::Command(args) => !args.first().and_then(|name| lookup(name)).is_some_and(ignores_values),
            Step::Reply(_) | Step::Select(_) => false,
        })
    })
}

pub(crate) enum Step {
    Command(Vec<Bytes>),
    Reply(Bytes),
    Select(u8),
}

/// What holds for all commands of a program.
#[derive(Default)]
pub(crate) struct Context {
    pub is_v2: bool,
    pub is_dynamic: bool,
    pub protocol: Protocol,
    pub seed: u64,
    pub options: Options,
    pub rules: Option<DeadlineRules>,
}

impl Context {
    fn decode(input: &mut Bytes) -> Option<Self> {
        let (version, protocol) = match input.try_get_u16().ok()?.to_be_bytes() {
            [version, 2] => (version, Protocol::Resp2),
            [version, 3] => (version, Protocol::Resp3),
            _ => return None,
        };
        let common = Self { protocol, seed: input.try_get_u64().ok()?, ..Self::default() };
        match version {
            VERSION_1 => Some(common),
            VERSION_2 | VERSION_3 => {
                let is_dynamic = take_flag(input)?;
                Some(Self { is_v2: true, is_dynamic, options: Options::decode(input, version == VERSION_3)?, ..common })
            }
            _ => None,
        }
    }
}

pub(crate) struct Decoded {
    pub context: Context,
    pub watched: Vec<(Bytes, Option<u64>)>,
    pub steps: Vec<Step>,
}

fn first_argument(mut words: Bytes) -> Option<Bytes> {
    let (_count, _name) = (take_len(&mut words)?, take_bytes(&mut words)?);
    take_bytes(&mut words)
}

pub(crate) fn decode(code: &Bytes) -> Option<Decoded> {
    let input = &mut code.clone();
    let (mut context, mut watched, mut steps) = (Context::decode(input)?, Vec::new(), Vec::new());
    while let Ok(tag) = input.try_get_u8() {
        match tag {
            COMMAND => steps.push(Step::Command(take_words(input)?)),
            SELECT if context.is_v2 => steps.push(Step::Select(take_database(input)?)),
            RULES if context.is_v2 => context.rules = Some(DeadlineRules::decode(input)?),
            SAME_SOURCE if context.is_v2 => {
                let Step::Command(words) = steps.last_mut()? else { return None };
                *words.get_mut(1)? = first_argument(code.slice_ref(code.get(take_len(input)?..)?))?;
            }
            REPLY => steps.push(Step::Reply(take_bytes(input)?)),
            WATCH_ABSENT => watched.push((take_bytes(input)?, None)),
            WATCH_VERSION => watched.push((take_bytes(input)?, Some(input.try_get_u64().ok()?))),
            _ => return None,
        }
    }
    watched.iter().all(|(key, _)| validate_key(key).is_ok()).then_some(Decoded { context, watched, steps })
}
