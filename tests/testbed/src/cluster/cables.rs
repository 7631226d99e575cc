//! Changes to the network of a running cluster, as an administrator or an accident makes them.

use anyhow::{Result, ensure};

use super::interface::{Interface, Medium};
use super::{Cluster, Host, devices, network};
use crate::Deadline;

impl Cluster {
    /// Makes one more segment, in which the router has a card.
    ///
    /// # Errors
    /// It exists.
    pub fn add_segment(&self, number: u8) -> Result<()> {
        network::apply(vec![devices::segment(number)], &self.layout)?;
        self.plug(&Interface {
            has_ipv4: self.spec().network.has_ipv4(),
            ..Interface::card(Host::Router, &format!("eth{number}"), number)
        })
    }

    /// Makes an interface with its cable, its addresses and its routes.
    ///
    /// # Errors
    /// It exists, or its segment does not.
    pub fn plug(&self, interface: &Interface) -> Result<()> {
        network::apply(devices::plug(interface, &self.layout), &self.layout)?;
        self.start_relay(interface)
    }

    /// Deletes an interface and its cable.
    ///
    /// # Errors
    /// There is none.
    pub fn unplug(&self, interface: &Interface) -> Result<()> {
        network::apply(devices::unplug(interface), &self.layout)
    }

    /// Brings an interface up, and gives it the addresses and routes that it lacks, as a network manager does.
    ///
    /// # Errors
    /// There is no such interface.
    pub fn configure(&self, interface: &Interface) -> Result<()> {
        network::apply(devices::configure(interface), &self.layout)
    }

    /// Takes the carrier from an interface that leads to the switch, or gives it back.
    ///
    /// # Errors
    /// There is no such interface.
    pub fn set_carrier(&self, interface: &Interface, is_on: bool) -> Result<()> {
        network::apply(devices::set_carrier(interface, is_on), &self.layout)
    }

    /// Renews the other machines' routes to VIPs and pods, for hosts that now have these interfaces.
    ///
    /// # Errors
    /// An interface does not exist.
    pub fn reroute(&self, interfaces: &[Interface]) -> Result<()> {
        let vips = network::route_vips(self.spec().network, interfaces);
        network::apply(vec![vips], &self.layout)?;
        self.route_pods(interfaces)
    }

    /// Tells the network which node has which pods, as that of a real cluster is told or learns: pods' IPv6 addresses
    /// are not masqueraded.
    pub(super) fn route_pods(&self, interfaces: &[Interface]) -> Result<()> {
        let nodes = self.kubectl()?.json("get nodes -o json")?;
        for node in nodes["items"].as_array().into_iter().flatten() {
            let host = node["metadata"]["name"].as_str().unwrap_or_default();
            let ranges = node["spec"]["podCIDRs"].as_array().into_iter().flatten();
            for range in ranges.filter_map(|range| range.as_str()) {
                if range.contains(':') {
                    let plan = network::route_pods(host.parse()?, range, interfaces);
                    network::apply(plan, &self.layout)?;
                }
            }
        }
        Ok(())
    }

    /// Starts the process that carries the packets of a VPN's device. It ends with the device or with the cluster.
    pub(super) fn start_relay(&self, interface: &Interface) -> Result<()> {
        if interface.medium != Medium::Vpn {
            return Ok(());
        }
        let netns = self.netns(interface.host)?;
        let log = self.layout.folder().join("relays.log");
        self.launch(Host::Switch, self.workspace.binary("traffic")?)?
            .arguments(["relay", &interface.port(), netns.name(), &interface.name])
            .start(&log)?;
        let what = format!("the relay that writes {}", log.display());
        Deadline::seconds(20).wait_for(&what, || {
            let link = netns.ip(&format!("link show {}", interface.name))?;
            ensure!(link.contains("LOWER_UP"), "no carrier: {link}");
            Ok(Some(()))
        })
    }
}
