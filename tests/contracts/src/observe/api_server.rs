//! A mock Kubernetes API server on loopback, just enough for the operator to become leader and export its metrics.
//!
//! It lists fixed objects, keeps watches open without events, and echoes the lease. It refuses every other write.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use anyhow::Result;
use serde_json::{Value, json};

/// What the server holds.
pub struct Objects {
    pub definitions: Vec<Value>,
    /// Objects of the kinds that `definitions` define.
    pub resources: Vec<Value>,
}

/// Serves until the process exits.
pub fn serve(objects: Objects) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let objects = Arc::new(objects);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let objects = Arc::clone(&objects);
            // An error means that the operator closed the connection.
            thread::spawn(move || connection(&stream, &objects));
        }
    });
    Ok(address)
}

fn connection(mut stream: &TcpStream, objects: &Objects) -> Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let mut request = head.iter().flat_map(|line| line.split(' '));
        let (Some(method), Some(target)) = (request.next(), request.next()) else { return Ok(()) };
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        if target.contains("watch=true") {
            stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")?;
            continue;
        }
        let (code, response) = objects.respond(method, target, &body);
        let response = response.to_string();
        write!(stream, "HTTP/1.1 {code} -\r\ncontent-length: {}\r\n\r\n{response}", response.len())?;
    }
}

impl Objects {
    fn respond(&self, method: &str, target: &str, body: &[u8]) -> (u16, Value) {
        let failure = |code: u16, reason| (code, json!({"status": "Failure", "reason": reason, "code": code}));
        let (path, is_list) = target.split_once('?').map_or((target, false), |(path, _)| (path, true));
        let name = path.rsplit('/').next().unwrap_or(path);
        match method {
            "GET" if is_list => (200, json!({"metadata": {"resourceVersion": "1"}, "items": self.list(name)})),
            "GET" => match self.definitions.iter().find(|definition| definition["metadata"]["name"] == name) {
                Some(definition) => (200, definition.clone()),
                None => failure(404, "NotFound"),
            },
            _ if path.contains("/leases") => (200, serde_json::from_slice(body).unwrap_or_default()),
            _ => failure(403, "Forbidden"),
        }
    }

    fn list(&self, plural: &str) -> Vec<&Value> {
        let mut names = self.definitions.iter().map(|definition| &definition["spec"]["names"]);
        let kind = names.find(|names| names["plural"] == plural).map(|names| &names["kind"]);
        self.resources.iter().filter(|resource| Some(&resource["kind"]) == kind).collect()
    }
}
