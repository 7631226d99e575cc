//! The file's lists of sources, and its `floods` sections.

use std::path::PathBuf;

use fairlead_api::floods::Prefix;
use ipnetwork::IpNetwork;
use serde::Deserialize;
use serde_saphyr::Spanned;

/// A list of sources.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PrefixList {
    /// The name by which `floods` refers to it.
    pub(crate) name: Spanned<String>,
    /// Addresses or prefixes of both families.
    #[serde(default)]
    pub(crate) prefixes: Vec<Spanned<IpNetwork>>,
    /// A file with further addresses or prefixes, one on each line. It is read again when it changes. A relative path
    /// starts at this file's folder.
    #[serde(default)]
    pub(crate) file: Option<Spanned<PathBuf>>,
    /// The prefixes of both keys, once they are [loaded](crate::floods::load).
    #[serde(skip)]
    pub(crate) all: Vec<Prefix>,
}

/// The protection of a service or of the machine against floods.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Floods {
    /// Names of prefix lists. Packets from these sources are dropped.
    #[serde(default)]
    pub(crate) block: Vec<Spanned<String>>,
    /// Names of prefix lists. If any are given, a packet is dropped unless its source is in one of them.
    #[serde(default)]
    pub(crate) allow: Vec<Spanned<String>>,
    /// Names of prefix lists. Packets from these sources are exempt from `block`, `allow` and the rate limits.
    #[serde(default)]
    pub(crate) exempt: Vec<Spanned<String>>,
    /// The most TCP connections that one source may open in a second [default: no limit].
    #[serde(default)]
    pub(crate) connections_per_second: Option<Spanned<u32>>,
    /// The most packets that one source may send in a second, not counting those that open a TCP connection
    /// [default: no limit].
    #[serde(default)]
    pub(crate) packets_per_second: Option<Spanned<u32>>,
}
