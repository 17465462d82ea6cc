//! `cjson.decode`.

use mlua::{Error, Lua, Result, Table, Value};

use super::Settings;
use super::tokens::{Token, Tokens};
use crate::budget::{self, Meter};

pub(super) fn decode(lua: &Lua, settings: Settings, text: &[u8]) -> Result<Value> {
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut meter = Meter::new(lua);
    meter.step(text.len())?;
    let mut tokens = Tokens::new(text, settings.lenient_numbers);
    let (token, offset) = tokens.next();
    let mut decoder = Decoder { meter, tokens, token, offset, max_depth: settings.decode_depth };
    let value = decoder.value(1)?;
    decoder.require(&Token::End, "the end")?;
    Ok(value)
}

struct Decoder<'a> {
    meter: Meter<'a>,
    tokens: Tokens<'a>,
    /// The first token that has not been consumed.
    token: Token<'a>,
    offset: usize,
    max_depth: i64,
}

// Only `value`, `array` and `object` recurse. Their helpers are not inlined, which keeps their frames small.
impl Decoder<'_> {
    fn value(&mut self, depth: i64) -> Result<Value> {
        match self.token {
            Token::ArrayBegin => self.array(depth),
            Token::ObjectBegin => self.object(depth),
            _ => self.scalar(),
        }
    }

    fn array(&mut self, depth: i64) -> Result<Value> {
        let table = self.enter(depth)?;
        let mut length = 0_i64;
        while !self.accept(&Token::ArrayEnd) {
            if length > 0 {
                self.require(&Token::Comma, "comma or array end")?;
            }
            length += 1;
            table.raw_set(length, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn object(&mut self, depth: i64) -> Result<Value> {
        let table = self.enter(depth)?;
        let mut is_first = true;
        while !self.accept(&Token::ObjectEnd) {
            table.raw_set(self.key(is_first)?, self.value(depth + 1)?)?;
            is_first = false;
        }
        Ok(Value::Table(table))
    }

    #[inline(never)]
    fn enter(&mut self, depth: i64) -> Result<Table> {
        if depth > self.max_depth {
            let at = self.offset + 1;
            return Err(Error::runtime(format!("Found too many nested data structures ({depth}) at character {at}")));
        }
        budget::check_stack(self.meter.lua)?;
        self.meter.step(0)?;
        self.advance();
        self.meter.lua.create_table()
    }

    #[inline(never)]
    fn key(&mut self, is_first: bool) -> Result<Value> {
        if !is_first {
            self.require(&Token::Comma, "comma or object end")?;
        }
        let Token::String(_) = self.token else { return Err(self.unexpected("object key string")) };
        let key = self.scalar()?;
        self.require(&Token::Colon, "colon")?;
        Ok(key)
    }

    #[inline(never)]
    fn scalar(&mut self) -> Result<Value> {
        self.meter.step(0)?;
        let value = match &self.token {
            Token::String(text) => Value::String(self.meter.lua.create_string(text)?),
            Token::Number(number) => Value::Number(*number),
            Token::Boolean(value) => Value::Boolean(*value),
            Token::Null => Value::NULL,
            _ => return Err(self.unexpected("value")),
        };
        self.advance();
        Ok(value)
    }

    #[inline(never)]
    fn require(&mut self, token: &Token<'_>, expected: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn accept(&mut self, token: &Token<'_>) -> bool {
        let is_next = self.token == *token;
        if is_next {
            self.advance();
        }
        is_next
    }

    fn advance(&mut self) {
        (self.token, self.offset) = self.tokens.next();
    }

    fn unexpected(&self, expected: &str) -> Error {
        Error::runtime(format!("Expected {expected} but found {} at character {}", self.token.name(), self.offset + 1))
    }
}
