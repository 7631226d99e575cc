//! Finds the frontend of a VIP prefix or of a block of ports, for an address and port without an
//! exact match.
//!
//! Few nodes have such VIPs, so the lookup is not inlined. Other nodes only read one flag, and
//! callers need no stack for it.

use aya_ebpf::maps::lpm_trie::Key;
use core::hint::black_box;
use fairlead_dataplane_common::maps::VIP_PREFIXES_NESTED_MAX;
use fairlead_dataplane_common::{Address, FrontendEntry, FrontendKey, RouteKey};

use crate::frontend::Frontend;
use crate::maps::{CONFIG, FRONTENDS, VIP_PREFIXES};
use crate::scratch;
use crate::scratch::prefix_query::PrefixQuery;

/// One round for the address, and two for each prefix.
const ROUNDS: u32 = 1 + 2 * VIP_PREFIXES_NESTED_MAX;

impl PrefixQuery {
    #[inline(always)]
    fn key(&self) -> &Key<RouteKey> {
        // SAFETY: a trie key is a prefix length followed by the data, without padding or alignment.
        // The first two fields have this layout.
        unsafe { &*(&raw const *self).cast() }
    }

    /// The frontend of the longest prefix that contains the address of [`Self::frontend`] and
    /// serves its port. The rounds alternate: the address and the port's block, the longest prefix
    /// and the port, that prefix and the block, and so on.
    ///
    /// `vip_prefixes` covers both banks, so only `frontends` tells which prefixes are in force. The
    /// keys are written field by field, because temporaries would exceed the stack limit.
    #[inline(always)]
    fn resolve(&mut self) -> Option<Frontend> {
        // The node's own address never counts as a VIP, even inside a prefix.
        if CONFIG.get(0)?.is_own(&self.frontend.address) {
            return None;
        }
        self.bits = RouteKey::BITS;
        self.route_key.vpc_be = self.frontend.vpc.to_be();
        self.route_key.address.words = words(&self.frontend.address);
        self.other_port_be = FrontendKey::block_port_be(self.frontend.port_be);
        for round in 0..ROUNDS {
            core::mem::swap(&mut self.frontend.port_be, &mut self.other_port_be);
            self.frontend.protocol ^= FrontendKey::BLOCK;
            if round % 2 == 1 {
                let prefix = VIP_PREFIXES.get(self.key())?;
                self.frontend.address.words = words(&prefix.network);
                self.frontend.prefix = prefix.length as u8;
                // The next lookup finds a shorter prefix.
                self.bits = prefix.bits() - 1;
            }
            let [first, second] = self.frontend.buckets();
            let found = match entry(first, &self.frontend) {
                None => entry(second, &self.frontend),
                found => found,
            };
            if let Some(entry) = found {
                return Frontend::of(entry);
            }
        }
        None
    }
}

#[inline(always)]
fn entry(bucket: u32, key: &FrontendKey) -> Option<&'static FrontendEntry> {
    // The bank and the key are read anew each time. Keeping them would take too much stack.
    let bucket = FRONTENDS.get(FrontendKey::index(CONFIG.get(0)?.bank, bucket))?;
    bucket.find(black_box(key))
}

/// Copies word by word, because a whole copy would go through the stack.
#[inline(always)]
fn words(address: &Address) -> [u32; 4] {
    let [first, second, third, fourth] = &address.words;
    [*first, *second, *third, *fourth]
}

/// The frontend that matches a packet's `key` by prefix.
#[inline(always)]
pub fn of_packet(key: &FrontendKey) -> Option<Frontend> {
    // SAFETY: the element is this CPU's own, and programs for packets do not interleave here.
    unsafe { (*scratch::get()?).prefix_query.frontend = *key };
    Frontend::of_number(find())
}

/// Resolves this CPU's query and returns a [`Frontend::number`].
#[inline(never)]
#[unsafe(export_name = "prefix_find")]
extern "C" fn find() -> u64 {
    let Some(scratch) = scratch::get() else {
        return 0;
    };
    // SAFETY: as in `of_packet`.
    Frontend::number(unsafe { (*scratch).prefix_query.resolve() })
}

/// [`of_packet`] for a socket. Another program may preempt a socket program, so this query lives on
/// the stack.
#[inline(always)]
pub fn of_socket(key: &FrontendKey) -> Option<Frontend> {
    let mut query = PrefixQuery {
        bits: 0,
        route_key: RouteKey::default(),
        frontend: *key,
        other_port_be: 0,
    };
    Frontend::of_number(find_for_socket(&mut query))
}

#[inline(never)]
fn find_for_socket(query: &mut PrefixQuery) -> u64 {
    Frontend::number(query.resolve())
}
