//! Start timestamps in queries.
