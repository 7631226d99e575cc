//! Tests of the real program, with real files.

mod containers;
mod files;
mod process;
mod setup;
