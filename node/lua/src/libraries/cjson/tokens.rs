//! Splits JSON text into tokens.

use std::borrow::Cow;

#[derive(PartialEq)]
pub(super) enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Colon,
    Comma,
    String(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    End,
    Invalid(&'static str),
}

impl Token<'_> {
    /// The name in CJSON's error texts.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::String(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::End => "T_END",
            Self::Invalid(problem) => problem,
        }
    }
}

pub(super) struct Tokens<'a> {
    rest: &'a [u8],
    length: usize,
    /// Also accepts a plus sign, leading zeros, hexadecimal integers, `inf` and `nan`.
    lenient_numbers: bool,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a [u8], lenient_numbers: bool) -> Self {
        Self { rest: text, length: text.len(), lenient_numbers }
    }

    /// The next token with its offset, or with the offset of its fault.
    pub(super) fn next(&mut self) -> (Token<'a>, usize) {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        let start = self.offset();
        let token = self.token();
        let offset = if matches!(token, Token::Invalid(_)) { self.offset() } else { start };
        (token, offset)
    }

    fn offset(&self) -> usize {
        self.length - self.rest.len()
    }

    fn take_while(&mut self, accepts: impl Fn(&u8) -> bool) -> &'a [u8] {
        let taken;
        (taken, self.rest) = self.rest.split_at(span(self.rest, accepts));
        taken
    }

    fn token(&mut self) -> Token<'a> {
        let (token, length) = match self.rest {
            [] | [0, ..] => (Token::End, 0),
            [b'{', ..] => (Token::ObjectBegin, 1),
            [b'}', ..] => (Token::ObjectEnd, 1),
            [b'[', ..] => (Token::ArrayBegin, 1),
            [b']', ..] => (Token::ArrayEnd, 1),
            [b':', ..] => (Token::Colon, 1),
            [b',', ..] => (Token::Comma, 1),
            [b'"', rest @ ..] => {
                self.rest = rest;
                return self.string().map_or_else(Token::Invalid, Token::String);
            }
            text if text.starts_with(b"true") => (Token::Boolean(true), 4),
            text if text.starts_with(b"false") => (Token::Boolean(false), 5),
            text if text.starts_with(b"null") => (Token::Null, 4),
            text @ [first, ..] => match (number(text).filter(|_| self.lenient_numbers || is_strict(text)), first) {
                (Some((number, length)), _) => (Token::Number(number), length),
                (None, b'+' | b'-' | b'0'..=b'9') => (Token::Invalid("invalid number"), 0),
                (None, _) => (Token::Invalid("invalid token"), 0),
            },
        };
        self.rest = &self.rest[length..];
        token
    }

    fn string(&mut self) -> Result<Cow<'a, [u8]>, &'static str> {
        let is_plain = |byte: &u8| !matches!(byte, 0 | b'"' | b'\\');
        let mut text = Cow::Borrowed(self.take_while(is_plain));
        loop {
            let symbol;
            (symbol, self.rest) = match self.rest {
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return Ok(text);
                }
                [b'\\', b'u', ..] => unicode_escape(self.rest).ok_or("invalid unicode escape code")?,
                [b'\\', b'b', rest @ ..] => ('\x08', rest),
                [b'\\', b't', rest @ ..] => ('\t', rest),
                [b'\\', b'n', rest @ ..] => ('\n', rest),
                [b'\\', b'f', rest @ ..] => ('\x0c', rest),
                [b'\\', b'r', rest @ ..] => ('\r', rest),
                [b'\\', byte @ (b'"' | b'\\' | b'/'), rest @ ..] => (char::from(*byte), rest),
                [b'\\', ..] => return Err("invalid escape code"),
                _ => return Err("unexpected end of string"),
            };
            text.to_mut().extend_from_slice(symbol.encode_utf8(&mut [0; 4]).as_bytes());
            text.to_mut().extend_from_slice(self.take_while(is_plain));
        }
    }
}

fn span(text: &[u8], accepts: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| accepts(byte)).count()
}

/// One `\u` escape or a surrogate pair, and the text after it.
fn unicode_escape(mut text: &[u8]) -> Option<(char, &[u8])> {
    let units = std::iter::from_fn(|| {
        let digits = text.split_off(..6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)? as u16))
    });
    let symbol = char::decode_utf16(units).next()?.ok()?;
    Some((symbol, text))
}

fn is_strict(number: &[u8]) -> bool {
    match number.strip_prefix(b"-").unwrap_or(number) {
        [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
        unsigned => unsigned.first().is_some_and(u8::is_ascii_digit),
    }
}

/// The number at the start of `text`, and its length.
fn number(text: &[u8]) -> Option<(f64, usize)> {
    match text {
        [b'-', rest @ ..] => magnitude(rest).map(|(value, length)| (-value, length + 1)),
        [b'+', rest @ ..] => magnitude(rest).map(|(value, length)| (value, length + 1)),
        [b'.', ..] => None,
        _ => magnitude(text),
    }
}

fn magnitude(text: &[u8]) -> Option<(f64, usize)> {
    if matches!(text, [b'0', b'x' | b'X', digit, ..] if digit.is_ascii_hexdigit()) {
        let digits = text[2..].iter().map_while(|&digit| char::from(digit).to_digit(16));
        return Some(digits.fold((0.0, 2), |(value, length), digit| (value * 16.0 + f64::from(digit), length + 1)));
    }
    let starts_with =
        |word: &&str| text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()));
    let length =
        ["infinity", "inf", "nan"].into_iter().find(starts_with).map_or_else(|| decimal_length(text), str::len);
    Some((str::from_utf8(&text[..length]).ok()?.parse().ok()?, length))
}

fn decimal_length(text: &[u8]) -> usize {
    let after_digits = |from: usize| from + span(&text[from..], u8::is_ascii_digit);
    let whole = after_digits(0);
    let mantissa = if text.get(whole) == Some(&b'.') { after_digits(whole + 1) } else { whole };
    match text[mantissa..] {
        [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => after_digits(mantissa + 2),
        _ => mantissa,
    }
}
