//! A RESP client that keeps every type tag, which client libraries hide.

use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;

pub type Command = Vec<Bytes>;

pub fn command(line: &str) -> Command {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

/// A reply. A map's keys and values alternate in `items`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Frame {
    pub tag: char,
    pub is_null: bool,
    pub text: Vec<u8>,
    pub items: Vec<Self>,
}

impl fmt::Debug for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:.200}", self.tag, self.text.escape_ascii().to_string())?;
        if self.items.is_empty() { Ok(()) } else { self.items.fmt(f) }
    }
}

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
        stream.set_read_timeout(Some(Duration::from_secs(120)))?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    pub fn call(&mut self, line: &str) -> Result<Frame> {
        self.pipeline(&[command(line)])?.pop().context("no reply")
    }

    pub fn pipeline(&mut self, commands: &[Command]) -> Result<Vec<Frame>> {
        let mut request = Vec::new();
        for command in commands {
            write!(request, "*{}\r\n", command.len())?;
            for argument in command {
                write!(request, "${}\r\n", argument.len())?;
                request.extend_from_slice(argument);
                request.extend_from_slice(b"\r\n");
            }
        }
        self.0.get_mut().write_all(&request)?;
        commands.iter().map(|_| read_frame(&mut self.0)).collect()
    }
}

pub fn read_frame(input: &mut BufReader<TcpStream>) -> Result<Frame> {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line)?;
    let (tag, text) = line.strip_suffix(b"\r\n").and_then(<[u8]>::split_first).context("the connection was closed")?;
    let mut frame = Frame { tag: char::from(*tag), is_null: false, text: text.to_vec(), items: Vec::new() };
    let len = || anyhow::Ok(str::from_utf8(text)?.parse::<usize>()?);
    match frame.tag {
        '$' | '*' if text == b"-1" => frame.is_null = true,
        '$' | '=' => {
            frame.text = vec![0; len()?];
            input.read_exact(&mut frame.text)?;
            input.read_exact(&mut [0; 2])?;
        }
        '*' | '~' | '%' => {
            let count = len()? * if frame.tag == '%' { 2 } else { 1 };
            frame.items = (0..count).map(|_| read_frame(input)).collect::<Result<_>>()?;
        }
        _ => {}
    }
    Ok(frame)
}
