//! The part of the proxy's benchmark that the benchmark of logs uses too.

#![forbid(unsafe_code)]

pub mod machine;
