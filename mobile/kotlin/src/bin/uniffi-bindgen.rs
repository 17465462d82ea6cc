//! Generates the Kotlin source from the compiled library. Both must come from one version of UniFFI.

fn main() {
    uniffi::uniffi_bindgen_main();
}
