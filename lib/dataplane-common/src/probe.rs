//! Probes test whether dr frames reach another node.
//!
//! Like a dr frame, the request and the reply carry the sender's mark as their source MAC address.
//! So a switch that drops frames with a foreign source drops probes too.

use crate::mac;

/// The EtherType of probes: IEEE 802's first for local experiments (RFC 9542 appendix B). Network
/// stacks ignore it.
pub const ETHERTYPE: u16 = 0x88b5;

/// A probe, which follows an Ethernet header. Its alignment is 2, like that of all wire headers.
#[repr(C, packed(2))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// [`Probe::MAGIC`], network order.
    pub magic_be: u32,
    /// [`Probe::REQUEST`] or [`Probe::REPLY`], network order.
    pub kind_be: u16,
    /// The destination of the reply: the MAC address of the requester's uplink.
    pub reply_to: [u8; 6],
    /// The sending node's id, network order.
    pub from_be: u32,
    /// The receiving node's id, network order.
    pub to_be: u32,
    /// A number that the reply repeats.
    pub nonce: u32,
}

const _: () = assert!(size_of::<Probe>() == Probe::BYTES && align_of::<Probe>() <= 2);

impl Probe {
    /// The start of every probe. The last byte is the version.
    pub const MAGIC: u32 = 0xfa1e_ad01;
    /// The probe is a request.
    pub const REQUEST: u16 = 1;
    /// The probe is a reply.
    pub const REPLY: u16 = 2;

    /// Length on the wire.
    pub const BYTES: usize = 24;
    /// Length with the Ethernet header.
    pub const FRAME_BYTES: usize = 14 + Self::BYTES;

    /// Builds a request from node `from`, whose uplink has the address `reply_to`, to node `to`.
    pub const fn request(from: u32, to: u32, reply_to: [u8; 6], nonce: u32) -> Self {
        Self {
            magic_be: Self::MAGIC.to_be(),
            kind_be: Self::REQUEST.to_be(),
            reply_to,
            from_be: from.to_be(),
            to_be: to.to_be(),
            nonce,
        }
    }

    /// Builds the reply to this request.
    #[inline(always)]
    pub const fn reply(self) -> Self {
        Self {
            kind_be: Self::REPLY.to_be(),
            from_be: self.to_be,
            to_be: self.from_be,
            ..self
        }
    }

    /// Puts the probe in a frame for `destination`, with the sender's mark as the source.
    pub fn frame(self, destination: [u8; 6]) -> [u8; Self::FRAME_BYTES] {
        let mut frame = [0; Self::FRAME_BYTES];
        let (magic, kind, nonce) = (self.magic_be, self.kind_be, self.nonce);
        let (from, to) = (self.from_be, self.to_be);
        frame[..6].copy_from_slice(&destination);
        frame[6..12].copy_from_slice(&mac::of_node(u32::from_be(from)));
        frame[12..14].copy_from_slice(&ETHERTYPE.to_be_bytes());
        frame[14..18].copy_from_slice(&magic.to_ne_bytes());
        frame[18..20].copy_from_slice(&kind.to_ne_bytes());
        frame[20..26].copy_from_slice(&self.reply_to);
        frame[26..30].copy_from_slice(&from.to_ne_bytes());
        frame[30..34].copy_from_slice(&to.to_ne_bytes());
        frame[34..].copy_from_slice(&nonce.to_ne_bytes());
        frame
    }
}

/// The result of the last request to a node; `probes` finds it by the node's id. The agent writes
/// an entry for every request. The programs only update entries.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ProbeEntry {
    /// The request's nonce.
    pub nonce: u32,
    /// 1 once the reply has arrived.
    pub has_reply: u32,
}
map_struct!(ProbeEntry, 8);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_on_the_wire_as_its_fields_are_declared() {
        let frame = Probe::request(1, 0x0102_0304, [2, 0, 0, 0, 0, 0x65], u32::MAX).frame([6; 6]);
        let expected = [
            &[6; 6][..],
            &[0x02, 0xfb, 0, 0, 0, 1, 0x88, 0xb5],
            &[0xfa, 0x1e, 0xad, 1, 0, 1],
            &[2, 0, 0, 0, 0, 0x65],
            &[0, 0, 0, 1, 1, 2, 3, 4, 0xff, 0xff, 0xff, 0xff],
        ]
        .concat();
        assert_eq!(frame[..], expected);
    }

    #[test]
    fn reply_swaps_the_nodes_and_keeps_the_nonce() {
        let request = Probe::request(1, 2, [2; 6], 7);
        let frame = request.reply().frame([2; 6]);
        assert_eq!(frame[6..12], mac::of_node(2));
        assert_eq!(frame[18..20], [0, 2]);
        assert_eq!(frame[26..34], [0, 0, 0, 2, 0, 0, 0, 1]);
        assert_eq!(frame[34..], 7_u32.to_ne_bytes());
    }
}
