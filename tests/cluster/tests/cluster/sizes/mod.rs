//! No cliff at a size: large collections, strings and pipelines.

mod collections;
mod pipelines;
mod splits;
mod strings;
