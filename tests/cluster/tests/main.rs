//! Whole clusters driven by real clients, one module for each topic.

mod api_address;
mod backups;
mod bad_input;
mod clients;
mod credentials;
mod datagrams;
mod dns;
mod dual_stack;
mod east_west;
mod images;
mod inside;
mod installer;
mod kubectl;
mod matrix;
mod network_policy;
mod node;
mod packages;
mod rollouts;
mod services;
mod serving;
mod shop;
mod streams;
mod survival;
mod three_controls;
mod upgrade;
mod vpc;
