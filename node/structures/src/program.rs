//! Programs: commands that run atomically, encoded for the Raft log. See `docs/redis-format.md`.

use bytes::{Buf, BufMut, Bytes};

use crate::layout::validate_key;
use crate::wire::{put_bytes, put_len, take_bytes, take_len};
use crate::{Command, Protocol, Reply, lookup};

/// Covers the encoding and the behaviour of every command, since replicas must compute the same changes.
const VERSION: u8 = 1;
const COMMAND: u8 = 1;
const REPLY: u8 = 2;
const WATCH_ABSENT: u8 = 3;
const WATCH_VERSION: u8 = 4;

/// Builds the code that [`run`](crate::run) executes: one command, a pipeline or a `MULTI` block.
#[derive(Clone, Debug)]
pub struct Program {
    code: Vec<u8>,
    protocol: Protocol,
    keys: Vec<Bytes>,
    read_only: bool,
    adds_data: bool,
}

impl Program {
    /// An empty program. `seed` must be freshly random: it names new element records and drives sampling.
    pub fn new(protocol: Protocol, seed: u64) -> Self {
        Self::with_capacity(protocol, seed, 0)
    }

    /// As [`new`](Self::new), with room for this many bytes of commands.
    #[doc(hidden)]
    pub fn with_capacity(protocol: Protocol, seed: u64, bytes: usize) -> Self {
        let mut code = Vec::with_capacity(bytes + 64);
        code.extend([VERSION, if protocol == Protocol::Resp3 { 3 } else { 2 }]);
        code.put_u64(seed);
        Self { code, protocol, keys: Vec::new(), read_only: true, adds_data: false }
    }

    /// Appends a command; `args` starts with its name. An invalid command gets an error reply when it runs.
    pub fn push(&mut self, args: &[Bytes]) {
        if let Some(command) = args.first().and_then(|name| lookup(name)) {
            self.read_only &= command.is_read_only();
            self.adds_data |= command.adds_data();
            self.keys.extend(command.key_args(args).filter(|key| validate_key(key).is_ok()).cloned());
        }
        self.code.push(COMMAND);
        put_len(&mut self.code, args.len());
        for arg in args {
            put_bytes(&mut self.code, arg);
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

    /// Makes the whole program conditional on the version of `key`, or on its absence. Ignores an invalid key.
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

    /// The valid keys named or watched, with repeats. The program touches only these and their elements.
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Whether all commands are read-only.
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

/// Whether a program does nothing but remove data, read it or change its expiry: none of its commands adds data.
pub fn only_deletes(code: &Bytes) -> bool {
    decode(code).is_some_and(|program| {
        program.steps.iter().all(|step| match step {
            Step::Command(args) => !args.first().and_then(|name| lookup(name)).is_some_and(Command::adds_data),
            Step::Reply(_) => true,
        })
    })
}

/// Whether a program may read the value of a string. Internal to Thermocline's crates.
pub fn needs_values(code: &Bytes) -> bool {
    let ignores_values = |command: &Command| matches!(command.name, "del" | "exists" | "msetnx" | "touch" | "unlink");
    decode(code).is_some_and(|program| {
        program.steps.iter().any(|step| match step {
            Step::Command(args) => !args.first().and_then(|name| lookup(name)).is_some_and(ignores_values),
            Step::Reply(_) => false,
        })
    })
}

pub(crate) enum Step {
    Command(Vec<Bytes>),
    Reply(Bytes),
}

pub(crate) struct Decoded {
    pub protocol: Protocol,
    pub seed: u64,
    pub watched: Vec<(Bytes, Option<u64>)>,
    pub steps: Vec<Step>,
}

pub(crate) fn decode(code: &Bytes) -> Option<Decoded> {
    let input = &mut code.clone();
    let protocol = match input.try_get_u16().ok()?.to_be_bytes() {
        [VERSION, 2] => Protocol::Resp2,
        [VERSION, 3] => Protocol::Resp3,
        _ => return None,
    };
    let seed = input.try_get_u64().ok()?;
    let (mut watched, mut steps) = (Vec::new(), Vec::new());
    while let Ok(tag) = input.try_get_u8() {
        match tag {
            COMMAND => {
                let args = (0..take_len(input)?).map(|_| take_bytes(input));
                steps.push(Step::Command(args.collect::<Option<_>>()?));
            }
            REPLY => steps.push(Step::Reply(take_bytes(input)?)),
            WATCH_ABSENT => watched.push((take_bytes(input)?, None)),
            WATCH_VERSION => watched.push((take_bytes(input)?, Some(input.try_get_u64().ok()?))),
            _ => return None,
        }
    }
    watched.iter().all(|(key, _)| validate_key(key).is_ok()).then_some(Decoded { protocol, seed, watched, steps })
}
