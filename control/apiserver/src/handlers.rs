//! One file for each verb or subresource. No handler asks which kind it serves.

pub(crate) mod apply;
pub(crate) mod authorities;
pub(crate) mod bind;
pub(crate) mod connect;
pub(crate) mod create;
pub(crate) mod delete;
pub(crate) mod delete_collection;
pub(crate) mod evict;
pub(crate) mod findings;
pub(crate) mod get;
pub(crate) mod health;
pub(crate) mod join;
pub(crate) mod list;
pub(crate) mod log;
pub(crate) mod log_search;
pub(crate) mod members;
pub(crate) mod nodes;
pub(crate) mod patch;
pub(crate) mod proxy;
pub(crate) mod review;
pub(crate) mod root;
pub(crate) mod scale;
pub(crate) mod token;
pub(crate) mod update;
pub(crate) mod usage;
pub(crate) mod watch;
