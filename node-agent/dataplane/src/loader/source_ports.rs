//! Reads the host's port settings, and writes the source ports for masquerading to the maps.

use std::io;
use std::path::Path;

use fairlead_dataplane_common::maps;
use fairlead_plan::local::source_ports::{LocalPorts, SourcePorts};

use super::error::{Error, files};
use crate::kernel::jiffies;
use crate::maps::Tables;

/// Where the host's settings are.
const SETTINGS: &str = "/proc/sys/net/ipv4";

/// Reads the port settings of the network namespace that this process is in.
pub(crate) fn local_ports() -> Result<LocalPorts, Error> {
    read().map_err(files("read", Path::new(SETTINGS)))
}

fn read() -> io::Result<LocalPorts> {
    let setting = |name: &str| {
        std::fs::read_to_string(Path::new(SETTINGS).join(name))
            .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
    };
    let own = setting("ip_local_port_range")?;
    let reserved = setting("ip_local_reserved_ports")?;
    LocalPorts::parse(&own, &reserved).ok_or_else(|| {
        let settings = format!(
            "{:?} and {:?} are no ranges of ports",
            own.trim(),
            reserved.trim()
        );
        io::Error::new(io::ErrorKind::InvalidData, settings)
    })
}

impl Tables {
    /// Sets the source ports for masqueraded flows.
    pub fn set_source_ports(&mut self, ports: &SourcePorts) -> Result<(), Error> {
        let map = |name: &'static str| {
            move |source| Error::Map {
                name,
                source: Box::new(source),
            }
        };
        let before = self.port_plan.get(&0, 0).map_err(map(maps::PORT_PLAN))?;
        let per_second =
            jiffies::per_second().map_err(files("read", Path::new("the kernel's clock")))?;
        let plan = ports.plan(per_second, &before);
        self.source_ports
            .write(0, &ports.elements())
            .map_err(files("write map", Path::new(maps::SOURCE_PORTS)))?;
        self.port_plan
            .set(0, &plan, 0)
            .map_err(map(maps::PORT_PLAN))
    }
}
