//! Backups of the store: their format, their files, which of them are kept, and their upload to S3.
//!
//! Refuses to know: what an object means, and what a member needs beside its store.

#![forbid(unsafe_code)]

mod background;
mod file;
mod format;
mod removal;
mod s3;
mod series;

pub use background::in_background;
pub use file::NewFile;
pub use format::{Head, ReadError, Reader, Writer};
pub use removal::remove;
pub use s3::{Bucket, Credentials, UploadError};
pub use series::Series;
