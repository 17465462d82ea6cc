//! Maps errors to the exceptions of `_errors.py`.

use pyo3::exceptions::PyValueError;
use pyo3::{PyErr, import_exception};
use thermocline_mobile::Error;

import_exception!(thermocline_mobile._errors, StoreError);
import_exception!(thermocline_mobile._errors, EvictedError);
import_exception!(thermocline_mobile._errors, FullError);
import_exception!(thermocline_mobile._errors, OfflineError);
import_exception!(thermocline_mobile._errors, RefusedError);

pub(crate) fn to_python(error: Error) -> PyErr {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |cause| cause.source());
    let message = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    match error {
        Error::InvalidArgument(_) => PyValueError::new_err(message),
        Error::Full { .. } => FullError::new_err(message),
        // A status would print its metadata and its whole chain of causes.
        Error::Offline { ref source, .. } => OfflineError::new_err(format!("{error}: {}", source.message())),
        Error::Refused { ref source, .. } => RefusedError::new_err(format!("{error}: {}", source.message())),
        Error::Callback { source, .. } => {
            source.downcast::<PyErr>().map_or_else(|_| PyValueError::new_err(message), |raised| *raised)
        }
        _ => StoreError::new_err(message),
    }
}
