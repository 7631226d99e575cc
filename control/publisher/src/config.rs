use std::{net::IpAddr, time::Duration};

use fairlead_proto_node::Parameters;
use tokio::sync::watch;

/// The publisher's settings and timeouts.
#[derive(Clone, Debug)]
pub struct Config {
    /// Sent to the dataplane of every node.
    pub parameters: Parameters,
    /// The port on which each member serves nodes.
    pub node_port: u16,
    /// The [API's addresses](fairlead_objects::api_address). Nodes learn the first.
    pub api_addresses: watch::Receiver<Vec<IpAddr>>,
    /// How long a node's lease holds without renewal.
    pub lease: Duration,
    /// The shortest time between two renewals, however often the agent sends heartbeats.
    pub lease_renewal: Duration,
    /// How long a node may be silent before it loses its VIPs and its pods get no new connections.
    pub silence_max: Duration,
    /// How long a new leader waits for nodes that it has not heard before it counts them as silent.
    pub silence_grace: Duration,
    /// How long a new leader waits for the next node, once more than half of the nodes are back. A node that
    /// comes even later loses its VIPs, but no connection.
    pub return_max: Duration,
    /// How long a new leader waits at least, from its predecessor's last word. By then, all agents have noticed the
    /// loss and have dialled the members several times.
    pub return_min: Duration,
    /// What each node adds to a new leader's `silence_max`, `silence_grace` and `return_max`. It exceeds the time that
    /// the leader spends on a node's return.
    pub slack_per_node: Duration,
    /// How long an agent that ended its session may be away before its node counts as silent.
    pub restart_max: Duration,
    /// How long a silent node must be heard without a break before it counts as steady again.
    pub steady_min: Duration,
    /// How long a terminating pod waits if it goes on getting new connections, as the last pod of a Service does.
    pub departure_max: Duration,
    /// The total time that a backend may wait for its slices to show the deletion, and for every node to
    /// acknowledge that. It exceeds `restart_max`. A node that lags for longer holds up no new pod either.
    pub acknowledgement_max: Duration,
    /// How long an agent may be silent before its session is ended.
    pub idle_max: Duration,
    /// How long changes are gathered before they are compiled.
    pub gather: Duration,
    /// The least time between two states, for each node. A state costs a message to every node and one back, so
    /// this bounds the leader's load at any size of the cluster. A leader that falls behind waits longer.
    pub pause_per_node: Duration,
}

impl Config {
    /// The default timeouts, with these parameters.
    pub fn new(parameters: Parameters) -> Self {
        Self {
            parameters,
            node_port: 6444,
            api_addresses: watch::channel(Vec::new()).1,
            lease: Duration::from_secs(40),
            lease_renewal: Duration::from_secs(10),
            silence_max: Duration::from_millis(1_500),
            silence_grace: Duration::from_secs(10),
            return_max: Duration::from_millis(500),
            return_min: Duration::from_secs(2),
            slack_per_node: Duration::from_millis(3),
            restart_max: Duration::from_secs(15),
            steady_min: Duration::from_secs(5),
            departure_max: Duration::from_secs(2),
            acknowledgement_max: Duration::from_secs(20),
            idle_max: Duration::from_secs(30),
            gather: Duration::from_millis(5),
            pause_per_node: Duration::from_micros(200),
        }
    }
}
