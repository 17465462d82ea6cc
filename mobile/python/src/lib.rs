//! The extension module of the Python package `thermocline_mobile`. `_native.pyi` declares its interface.

mod convert;
mod errors;
mod remote;
mod store;

#[pyo3::pymodule]
mod _native {
    #[pymodule_export]
    use crate::remote::Remote;
    #[pymodule_export]
    use crate::store::Store;
}
