//! Microbenchmarks of the engine, with Criterion: `make bench-micro`.
#![allow(missing_docs, clippy::unwrap_used)]

mod reads;
mod store;
mod writes;

use std::time::Duration;

use criterion::{Criterion, criterion_group, criterion_main};

criterion_group! {
    name = benches;
    config = Criterion::default().sample_size(20).warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(3));
    targets = reads::point, reads::ranges, writes::single, writes::batches, writes::mixes
}
criterion_main!(benches);
