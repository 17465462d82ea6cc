//! Work that takes seconds and more, and that nobody who waits for an answer is to notice: ranges are exported, looked through
//! and hashed on threads that leave the processor to all others.

use std::cell::Cell;
use std::io;
use std::thread;

/// Of a core that is wanted such a thread gets about a tenth: a copy still arrives where a machine is always busy.
pub(crate) const NICENESS: i32 = 10;
/// A repair gets about an eighth. Several run at once, and at full priority they would crowd out the clients.
pub(crate) const URGENT_NICENESS: i32 = 9;
/// A repair yields after so many bytes of records.
const TURN_BYTES: usize = 32 << 10;

thread_local! {
    /// The bytes done in this turn. `None` unless the thread works for a repair.
    static TURN: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Lets waiting threads run at the end of a repair's turn. Whatever its priority, a running thread keeps its core for a time
/// slice, and a replicated write would wait for one at each hop.
pub(crate) fn yield_after(bytes: usize) {
    let Some(done) = TURN.get() else { return };
    TURN.set(Some((done + bytes) % TURN_BYTES));
    if done + bytes >= TURN_BYTES {
        thread::yield_now();
    }
}

/// Makes the calling thread one that gives way to all others, for good: to be called on threads of one's own.
pub fn give_way() {
    lower_priority(NICENESS);
}

pub(crate) fn lower_priority(niceness: i32) {
    TURN.set((niceness == URGENT_NICENESS).then_some(0));
    let niceness = rustix::process::getpriority_process(None).map_or(niceness, |current| current.max(niceness));
    // Of no process but this thread: so Linux reads it.
    if let Err(error) = rustix::process::setpriority_process(None, niceness) {
        tracing::debug!(%error, "a thread in the background runs as any other");
    }
}

/// Does something on a thread that gives way, and waits for it.
///
/// # Errors
/// When no thread can be started, or the work panicked.
pub(crate) fn aside<T: Send>(niceness: i32, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let work = || {
            lower_priority(niceness);
            work()
        };
        let begun = thread::Builder::new().name("aside".to_owned()).spawn_scoped(scope, work)?;
        begun.join().map_err(|_| io::Error::other("a background thread panicked"))
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn niceness() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[test]
    fn what_is_done_aside_gives_way_and_whoever_waits_for_it_does_not() {
        let before = niceness();
        assert_eq!(aside(NICENESS, niceness).unwrap(), before.max(NICENESS));
        assert_eq!(crate::Effort::Full.spend(niceness).unwrap(), before.max(URGENT_NICENESS));
        assert_eq!(niceness(), before);
    }

    #[test]
    fn a_panic_aside_is_an_error() {
        assert!(aside(NICENESS, || assert!(niceness() > 100)).is_err());
    }
}
