//! The serialization format of Redis.
