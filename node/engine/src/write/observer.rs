//! Write notifications, with which a caller tracks expiries without scanning for them.

use std::sync::{Arc, OnceLock};

use crate::error::{EngineError, Result};
use crate::format::attributes::{Attributes, RecordType};
use crate::range::KeyRange;

/// Is notified of writes once they are visible. It runs on the writer's thread, so it must not block.
///
/// Wipes and [`BulkLoad`](crate::BulkLoad)s are not reported.
pub trait WriteObserver: Send + Sync {
    /// A key was put or deleted. A delete has no attributes.
    fn written(&self, key: &[u8], attributes: Attributes);

    /// Follows [`written`](Self::written) for a put of a collection's head, with its value.
    #[doc(hidden)]
    fn collection_written(&self, _key: &[u8], _head: &[u8]) {}

    /// An install or a range delete has replaced the content of a range.
    fn replaced(&self, range: &KeyRange);
}

/// The observer of a store, if it has one.
#[derive(Default)]
pub(crate) struct ObserverSlot(OnceLock<Arc<dyn WriteObserver>>);

impl ObserverSlot {
    pub(crate) fn set(&self, observer: Arc<dyn WriteObserver>) -> Result<()> {
        self.0.set(observer).map_err(|_| EngineError::Invalid("the store already has a write observer".to_owned()))
    }

    /// `value` matters only for a collection.
    pub(crate) fn written(&self, key: &[u8], value: Option<&[u8]>, attributes: Attributes) {
        if let Some(observer) = self.0.get() {
            observer.written(key, attributes);
            if let Some(head) = value.filter(|_| attributes.record_type == RecordType::Collection) {
                observer.collection_written(key, head);
            }
        }
    }

    pub(crate) fn replaced(&self, range: &KeyRange) {
        if let Some(observer) = self.0.get() {
            observer.replaced(range);
        }
    }
}
