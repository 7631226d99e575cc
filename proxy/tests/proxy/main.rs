//! The real program between real clients and servers, on the loopback.

mod access_log;
mod bad_input;
mod downloads;
mod error_pages;
mod filters;
mod guards;
mod habits;
mod harness;
mod process;
mod protocols;
mod sign_in;
mod slow_senders;
mod tls;
mod upstreams;
