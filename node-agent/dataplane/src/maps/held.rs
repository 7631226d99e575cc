//! The maps of sleeping services, and the way from a held packet back to a frame.

use std::collections::BTreeMap;

use fairlead_dataplane_common::hold::{HeldKey, HeldPacket};
use fairlead_dataplane_common::{FrontendKey, checksum, mac, maps as names};

use super::Tables;
use super::access::{collect, insert, remove};
use super::error::Error;

/// The bytes of a frame's two MAC addresses.
const MACS: usize = 12;

impl Tables {
    /// The keys of the held packets, by the ids of all services that have been asked to wake.
    pub fn waiting(&self) -> Result<BTreeMap<u32, Vec<HeldKey>>, Error> {
        let counts: BTreeMap<u32, u32> = collect(self.held_counts.iter(), names::HELD_COUNTS)?;
        let mut waiting = BTreeMap::from_iter(counts.into_keys().map(|id| (id, Vec::new())));
        for key in self.held.keys() {
            let key = key.map_err(Error::of("read", names::HELD))?;
            waiting.entry(key.service).or_default().push(key);
        }
        Ok(waiting)
    }

    /// Removes the packets among `keys` that are `due`, and returns them in the order of their arrival. The programs
    /// may then hold as many more for the `service`.
    pub fn take_held(
        &mut self,
        service: u32,
        keys: &[HeldKey],
        is_due: impl Fn(&HeldPacket) -> bool,
    ) -> Result<Vec<HeldPacket>, Error> {
        let mut due = Vec::new();
        for key in keys {
            let packet = self.held.get(key, 0);
            let packet = packet.map_err(Error::of("read", names::HELD))?;
            if is_due(&packet) {
                remove(&mut self.held, names::HELD, key)?;
                due.push(packet);
            }
        }
        // This overwrites concurrent increments; the next call corrects the count.
        match (keys.len() - due.len()) as u32 {
            0 => remove(&mut self.held_counts, names::HELD_COUNTS, &service)?,
            left => insert(&mut self.held_counts, names::HELD_COUNTS, service, left)?,
        }
        due.sort_by_key(|packet| packet.since_ns);
        Ok(due)
    }

    /// The number of packets that wait for a service. `None` unless it has been asked to wake.
    pub fn held_count(&self, service: u32) -> Option<u32> {
        self.held_counts.get(&service, 0).ok()
    }

    /// The ids in `sleepers`.
    pub(crate) fn sleeper_ids(&self) -> Result<Vec<u32>, Error> {
        let ids: Result<Vec<u32>, _> = self.sleepers.keys().collect();
        ids.map_err(Error::of("read", names::SLEEPERS))
    }

    /// Sets or removes the ClusterIP of a service that may sleep.
    pub fn set_sleeper(&mut self, service: u32, inside: Option<FrontendKey>) -> Result<(), Error> {
        match inside {
            Some(inside) => insert(&mut self.sleepers, names::SLEEPERS, service, inside),
            None => remove(&mut self.sleepers, names::SLEEPERS, &service),
        }
    }
}

/// The frame as a wire would carry it: with its VLAN tags, and with a complete checksum.
pub fn frame(packet: &HeldPacket) -> Vec<u8> {
    let length = (packet.length as usize).clamp(MACS, packet.frame.len());
    let mut frame = packet.frame[..length].to_vec();
    let (transport, at) = (
        usize::from(packet.transport),
        usize::from(packet.open_checksum),
    );
    if at > transport && at + 2 <= length {
        // The field holds the pseudo header's sum. UDP takes 0 for no checksum (RFC 768).
        let complete = match !checksum::sum(&frame[transport..]) {
            0 => 0xffff,
            complete => complete,
        };
        frame[at..at + 2].copy_from_slice(&complete.to_ne_bytes());
    }
    if mac::is_node([frame[6], frame[7], frame[8], frame[9], frame[10], frame[11]]) {
        // A dr frame may not be forwarded again, but the service may wake on another node.
        frame.copy_within(..6, 6);
    }
    for [ethertype_be, tag] in packet.tags.into_iter().rev() {
        if ethertype_be != 0 {
            let bytes = [ethertype_be.to_ne_bytes(), tag.to_be_bytes()].concat();
            frame.splice(MACS..MACS, bytes);
        }
    }
    frame
}

/// The start of the `struct __sk_buff` for `tc_release`, which has `mark` in word 2 and `cb` from word 12.
pub(crate) fn context(packet: &HeldPacket, expired_for: Option<u32>) -> Vec<u8> {
    let mut words = [0_u32; 17];
    words[2] = packet.mark;
    match expired_for {
        Some(slot) => words[13] = slot,
        None => words[12] = packet.ifindex,
    }
    words.into_iter().flat_map(u32::to_ne_bytes).collect()
}
