//! The expiry of a collection that an import has not completed. Pure.
//!
//! Key eviction must not take it for a client's TTL. Heads have no flag for that, so the deadline's last digits are the mark, which
//! every replica sees. One client's collection in 10,000 has them by chance, and is spared for its last minutes.

/// Twice as long as a client retries one write.
pub const TTL_MS: u64 = 600_000;
const PERIOD_MS: u64 = 10_000;
/// No round time ends in this.
const MARK_MS: u64 = 7_919;

/// The last marked deadline within [`TTL_MS`].
pub const fn marked_deadline(now_ms: u64) -> u64 {
    (now_ms + TTL_MS - MARK_MS) / PERIOD_MS * PERIOD_MS + MARK_MS
}

/// Allows for an importing node whose clock is ahead.
pub(crate) const fn is_marked(deadline_ms: u64, now_ms: u64) -> bool {
    deadline_ms % PERIOD_MS == MARK_MS && deadline_ms.saturating_sub(now_ms) <= 2 * TTL_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_deadline_with_the_last_digits_is_marked() {
        for now_ms in [0, MARK_MS - 1, MARK_MS, 1_800_000_000_000] {
            let marked = marked_deadline(now_ms);
            assert!((TTL_MS - PERIOD_MS..=TTL_MS).contains(&(marked - now_ms)));
            let deadlines = [marked, marked + 1, marked + 2 * TTL_MS, 0];
            assert_eq!(deadlines.map(|deadline| is_marked(deadline, now_ms)), [true, false, false, false]);
        }
    }
}
