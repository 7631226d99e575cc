//! The server's side of the console: its pages, its sessions, and the rules for browsers' requests.
//!
//! Refuses to know: connections, who a token's user is, what a user may do. The API server mounts it.

#![forbid(unsafe_code)]

pub mod browser;
pub mod oidc;
pub mod pages;
mod secret;
pub mod session;

pub use secret::Secret;

/// The page that completes a sign-in by a link or by OpenID Connect.
pub const SIGN_IN_PAGE: &str = "/console/sign-in";
