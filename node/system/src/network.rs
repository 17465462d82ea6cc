//! Network use, from the counters in `/proc/net/dev`. They cover the network namespace: a pod, or else the host.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::load::Roots;
use super::process::read;

/// Bytes received and sent, by interface.
type Counters = BTreeMap<String, (u64, u64)>;

/// Samples the traffic of the busiest interface in its busier direction.
///
/// A sum would overstate it: links are full duplex, and bonds, bridges and tunnels count the same bytes again.
#[derive(Debug)]
pub struct NetworkSampler {
    path: PathBuf,
    last: Counters,
}

impl NetworkSampler {
    /// Takes the first reading.
    pub fn new(roots: &Roots) -> Self {
        let path = roots.proc.join("net/dev");
        Self { last: parse(&read(&path).unwrap_or_default()), path }
    }

    /// Bytes per second since the previous reading, which was `elapsed` ago. 0 if the system has no counters.
    pub fn sample(&mut self, elapsed: Duration) -> u64 {
        let before = std::mem::replace(&mut self.last, parse(&read(&self.path).unwrap_or_default()));
        let traffic = self.last.iter().filter_map(|(interface, (received, sent))| {
            let (received_before, sent_before) = before.get(interface)?;
            Some(received.saturating_sub(*received_before).max(sent.saturating_sub(*sent_before)))
        });
        let bytes = traffic.max().unwrap_or(0);
        if elapsed.is_zero() { 0 } else { (bytes as f64 / elapsed.as_secs_f64()) as u64 }
    }
}

fn parse(text: &str) -> Counters {
    let interfaces = text.lines().filter_map(|line| {
        let (name, columns) = line.rsplit_once(':')?;
        let mut columns = columns.split_ascii_whitespace();
        let received: u64 = columns.next()?.parse().ok()?;
        let sent: u64 = columns.nth(7)?.parse().ok()?;
        Some((name.trim().to_owned(), (received, sent)))
    });
    interfaces.collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn network_use_is_the_busier_direction_of_the_busiest_interface() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("net")).unwrap();
        let mut sampler = NetworkSampler::new(&Roots { proc: root.path().into(), cgroup: root.path().into() });
        assert_eq!(sampler.sample(Duration::from_secs(1)), 0, "no file");
        let mut sample = |received: u64, sent: u64, other: u64| {
            let lines = [
                "Inter-| Receive | Transmit".to_owned(),
                format!("  eth0: {received} 1 0 0 0 0 0 0 {sent} 1 0 0 0 0 0 0"),
                format!("  eth1: {other} 1 0 0 0 0 0 0 {other} 1 0 0 0 0 0 0"),
                "truncated: 7 1".to_owned(),
            ];
            fs::write(root.path().join("net/dev"), lines.join("\n")).unwrap();
            sampler.sample(Duration::from_secs(2))
        };
        assert_eq!(sample(1000, 1000, 1000), 0, "new interfaces");
        assert_eq!(sample(1600, 1200, 1100), 300);
        assert_eq!(sample(1700, 2000, 1200), 400);
        assert_eq!(sample(0, 0, 1300), 50, "eth0 was reset");
    }
}
