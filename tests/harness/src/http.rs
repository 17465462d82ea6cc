//! Requests to an HTTP port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};

/// The status and the body of the response to a GET request.
pub fn http_get(address: SocketAddr, path: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).with_context(|| format!("cannot connect to {address}"))?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").with_context(|| format!("{address} sent {response:?}"))?;
    Ok((head.split(' ').nth(1).context("the response has no status")?.parse()?, body.to_owned()))
}

/// The metrics of the node with this HTTP address, as text.
pub fn scrape(http: SocketAddr) -> Result<String> {
    Ok(http_get(http, "/metrics")?.1)
}

/// The value of one series of the node with this HTTP address.
pub fn metric(http: SocketAddr, series: &str) -> Result<f64> {
    let text = scrape(http)?;
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("{http} has no series {series}"))?.trim().parse()?)
}
