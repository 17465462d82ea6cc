//! `math.random` with a generator per run, so that a repeated run draws the same numbers.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use mlua::{Error, Lua, Result, Table};

use crate::native::{Args, define, state};

/// POSIX's `lrand48`, so that `math.randomseed` gives the same sequence as in Redis.
pub(super) struct Generator(u64);

impl Generator {
    /// Hashes the seed, because this generator starts similar sequences from similar states.
    pub(super) fn for_run(seed: u64) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::new().hash_one(seed))
    }

    /// A number in `0.0..1.0`.
    fn draw(&mut self) -> f64 {
        const MAX: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & ((1 << 48) - 1);
        ((self.0 >> 17) % MAX) as f64 / MAX as f64
    }
}

pub(super) fn install(lua: &Lua, math: &Table) -> Result<()> {
    define(lua, math, "random", random)?;
    define(lua, math, "randomseed", |args| {
        *state(args.lua)? = Generator(u64::from(args.integer(1)? as u32) << 16 | 0x330E);
        Ok(())
    })
}

fn random(args: &Args<'_>) -> Result<f64> {
    let fraction = state::<Generator>(args.lua)?.draw();
    let (low, high) = match args.len() {
        0 => return Ok(fraction),
        1 => (1.0, args.integer(1)? as f64),
        2 => (args.integer(1)? as f64, args.integer(2)? as f64),
        _ => return Err(Error::runtime("wrong number of arguments")),
    };
    if low > high {
        return Err(args.invalid(args.len(), "interval is empty"));
    }
    Ok((fraction * (high - low + 1.0)).floor() + low)
}
