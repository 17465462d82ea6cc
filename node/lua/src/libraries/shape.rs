//! Tells arrays from maps, for the encoders.

use mlua::{Result, Table, Value};

use crate::budget::Meter;

pub(super) struct Shape {
    pub(super) entries: i64,
    /// The largest key, or 0 without keys. `None` unless all keys are positive integers.
    pub(super) last_index: Option<i64>,
}

impl Shape {
    pub(super) fn of(table: &Table, meter: &mut Meter<'_>) -> Result<Self> {
        let mut shape = Self { entries: 0, last_index: Some(0) };
        table.for_each(|key: Value, _: bool| {
            let index = key.as_integer().filter(|&index| index > 0);
            shape.last_index = shape.last_index.zip(index).map(|(last, index)| last.max(index));
            shape.entries += 1;
            meter.step(0)
        })?;
        Ok(shape)
    }
}
