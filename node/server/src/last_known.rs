//! A value whose reading may block on a hung disk. Callers then get the previous one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinError;

/// How long a caller waits for a fresh value.
const PATIENCE: Duration = Duration::from_secs(2);

/// The latest reading. One reading runs at a time, so a hung disk holds one thread however many callers there are.
#[derive(Debug)]
pub(crate) struct LastKnown<T> {
    value: Arc<Mutex<Option<Arc<T>>>>,
    reading: Arc<tokio::sync::Mutex<()>>,
}

impl<T> Default for LastKnown<T> {
    fn default() -> Self {
        Self { value: Arc::default(), reading: Arc::default() }
    }
}

impl<T: Send + Sync + 'static> LastKnown<T> {
    /// Runs `read` on a blocking thread. If that takes too long and there is an earlier value, returns that one.
    pub(crate) async fn get(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<Arc<T>, JoinError> {
        let fresh = async {
            let (turn, value) = (Arc::clone(&self.reading).lock_owned().await, Arc::clone(&self.value));
            let reading = tokio::task::spawn_blocking(move || {
                let fresh = Arc::new(read());
                *value.lock() = Some(Arc::clone(&fresh));
                drop(turn);
                fresh
            });
            reading.await
        };
        let mut fresh = std::pin::pin!(fresh);
        if let Ok(fresh) = tokio::time::timeout(PATIENCE, &mut fresh).await {
            return fresh;
        }
        let earlier = self.value.lock().clone();
        match earlier {
            Some(earlier) => Ok(earlier),
            None => fresh.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_get_the_previous_value_while_one_reading_is_blocked() {
        let (known, (release, released)) = (LastKnown::default(), std::sync::mpsc::channel::<u32>());
        assert_eq!(*known.get(|| 1).await.unwrap(), 1);
        let (blocked, queued) = tokio::join!(known.get(move || released.recv().unwrap()), known.get(|| 3));
        assert_eq!((*blocked.unwrap(), *queued.unwrap()), (1, 1));
        release.send(2).unwrap();
        while *known.get(|| 4).await.unwrap() != 4 {}
    }
}
