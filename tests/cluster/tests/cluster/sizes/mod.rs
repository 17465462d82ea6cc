//! No cliff at a size: large collections, strings and pipelines.

mod pipelines;
mod splits;
