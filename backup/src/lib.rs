//! Backup repositories in S3 or a directory.
