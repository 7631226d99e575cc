//! Traffic that is counted: HTTP requests, connections that are kept, numbered datagrams that are
//! answered, one whose response is looked at, a flood of datagrams, large transfers both ways, and
//! probes of many paths at once. Also the relay of a VPN.

mod ask;
mod datagrams;
mod http;
mod kept;
mod load;
mod marked;
mod mixed;
mod ping;
mod probe;
mod rate;
mod relay;
mod report;
mod transfer;
mod udp;

pub use ask::{Ask, Asked};
pub use datagrams::{Datagrams, DatagramsReport, FlowReport};
pub use http::{Connection, Response, get};
pub use kept::{End, Kept, KeptConnection, KeptReport};
pub use load::Load;
pub use marked::{MARKER, Tally, send_marked};
pub use mixed::{Mixed, MixedReport};
pub use ping::{Ping, Pong};
pub use probe::{Exchange, Probe, Probed, Reached};
pub use rate::{Rate, Transport};
pub use relay::relay;
pub use report::{Reply, Report};
pub use transfer::{Transfer, TransferReport, echo};
pub use udp::{Flood, FloodReport, Sink, SinkReport};
