//! The least that any move asks of a machine: its bytes go through a connection and onto the disk, and nothing else is done.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};

/// As nodes send them.
const PART: u64 = 256 << 10;

/// Copies so many bytes into a file in a folder, which goes when what is returned does.
pub fn copy(folder: &Path, bytes: u64, bytes_per_second: u64) -> io::Result<std::fs::File> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (mut from, (mut to, _)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
    // It ends with the connection.
    std::thread::spawn(move || {
        let part = vec![7; PART as usize];
        while from.write_all(&part).is_ok() {}
    });
    let (mut file, mut part, begun) = (tempfile::tempfile_in(folder)?, vec![0; PART as usize], Instant::now());
    for offset in (0..bytes).step_by(part.len()) {
        let due = Duration::from_secs_f64(offset as f64 / bytes_per_second as f64);
        std::thread::sleep(due.saturating_sub(begun.elapsed()));
        to.read_exact(&mut part)?;
        file.write_all(&part)?;
        // The device begins with it now.
        fadvise(&file, offset, NonZeroU64::new(PART), Advice::DontNeed)?;
    }
    file.sync_all()?;
    Ok(file)
}
