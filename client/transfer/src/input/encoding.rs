//! Transcodes text to UTF-8. Only UTF-16 is detected: legacy encodings cannot be told apart, so the user names them.

use std::{
    io::{self, BufRead, BufReader, Cursor, Read},
    str::FromStr,
};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::{invalid, read_head, rejoin};

const OUTPUT_BYTES: usize = 32 * 1024;

/// A character encoding, parsed from a label of the WHATWG Encoding Standard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TextEncoding(&'static Encoding);

impl FromStr for TextEncoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<Self, Self::Err> {
        [label.to_owned(), label.replace('_', "-"), label.replace(['_', '-'], "")]
            .iter()
            .find_map(|spelling| Encoding::for_label_no_replacement(spelling.as_bytes()))
            .map(Self)
            .ok_or("expected an encoding such as utf-8, utf-16le, windows-1252, iso-8859-2, shift_jis, gbk or euc-kr")
    }
}

/// The encoding that the first four bytes prove: by a byte order mark, or by two ASCII characters in UTF-16.
fn detect(head: &[u8]) -> io::Result<Option<&'static Encoding>> {
    match head {
        [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => {
            Err(invalid("the file is UTF-32; convert it with `iconv -f UTF-32 -t UTF-8`"))
        }
        [1..=0x7f, 0, 1..=0x7f, 0] => Ok(Some(UTF_16LE)),
        [0, 1..=0x7f, 0, 1..=0x7f] => Ok(Some(UTF_16BE)),
        _ => Ok(Encoding::for_bom(head).map(|(encoding, _)| encoding)),
    }
}

/// A detected encoding takes precedence over `named`.
pub(super) fn transcode(mut input: Box<dyn Read>, named: Option<TextEncoding>) -> io::Result<Box<dyn Read>> {
    let head = read_head(&mut input, 4)?;
    let encoding = detect(&head)?.unwrap_or_else(|| named.map_or(UTF_8, |named| named.0));
    let input = rejoin(head, input);
    if encoding == UTF_8 {
        return Ok(Box::new(input));
    }
    Ok(Box::new(Transcoder {
        input: BufReader::new(input),
        decoder: encoding.new_decoder_without_bom_handling(),
        output: Cursor::default(),
        state: State::Decoding,
    }))
}

#[derive(Debug, Clone, Copy)]
enum State {
    Decoding,
    Finished,
    Malformed,
    Truncated,
}

/// Yields all text before a malformed sequence and then fails, so that the error is reported at its line.
struct Transcoder<R> {
    input: R,
    decoder: Decoder,
    output: Cursor<Vec<u8>>,
    state: State,
}

impl<R: BufRead> Transcoder<R> {
    fn decode_more(&mut self) -> io::Result<()> {
        let input = self.input.fill_buf()?;
        let is_last = input.is_empty();
        let output = self.output.get_mut();
        output.resize(OUTPUT_BYTES, 0);
        let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(input, output, is_last);
        output.truncate(written);
        self.output.set_position(0);
        self.input.consume(read);
        self.state = match result {
            DecoderResult::Malformed(..) if is_last => State::Truncated,
            DecoderResult::Malformed(..) => State::Malformed,
            DecoderResult::InputEmpty if is_last => State::Finished,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Decoding,
        };
        Ok(())
    }
}

impl<R: BufRead> Read for Transcoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.output.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let name = self.decoder.encoding().name();
            match self.state {
                State::Decoding => self.decode_more()?,
                State::Finished => return Ok(0),
                State::Malformed => {
                    return Err(invalid(format!("the text is not valid {name}; name its encoding with --encoding")));
                }
                State::Truncated => return Err(invalid(format!("the file is truncated inside a {name} character"))),
            }
        }
    }
}
