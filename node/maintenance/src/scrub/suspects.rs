//! Verifies at once the files that reads or compactions have failed on, and retries those that remain damaged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Scrubber;
use super::schedule::Pacer;

const INTERVAL: Duration = Duration::from_millis(250);
/// Requests wait for this.
const BYTES_PER_SECOND: u64 = 128 << 20;
/// A file is not verified again within this time.
const COOLDOWN: Duration = Duration::from_secs(30);

pub(super) async fn run(scrubber: Arc<Scrubber>) {
    let mut verified: BTreeMap<u64, Instant> = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        verified.retain(|_, at| at.elapsed() < COOLDOWN);
        let mut suspects = scrubber.engine().take_suspect_files();
        suspects.extend(scrubber.findings.lock().remaining());
        suspects.retain(|number| !verified.contains_key(number));
        if suspects.is_empty() {
            continue;
        }
        for file in scrubber.files().await.into_iter().filter(|file| suspects.contains(&file.number)) {
            scrubber.scrub(file, Pacer::new(BYTES_PER_SECOND)).await;
        }
        verified.extend(suspects.into_iter().map(|number| (number, Instant::now())));
    }
}
