//! Changes a card's offloads through `SIOCETHTOOL` (netdevice(7)).

use std::ffi::CString;
use std::io;
use std::mem;
use std::os::fd::AsRawFd;

/// `SIOCETHTOOL` of linux/sockios.h.
const ETHTOOL: libc::c_ulong = 0x8946;
/// `ETHTOOL_GFLAGS` and `ETHTOOL_SFLAGS` of linux/ethtool.h.
const GET_FLAGS: u32 = 0x25;
const SET_FLAGS: u32 = 0x26;
/// `ETH_FLAG_RXVLAN`: the card strips VLAN tags from received frames.
const TAKES_TAGS_OFF: u32 = 1 << 8;

/// `ETHTOOL_GSTRINGS`, `ETHTOOL_GSSET_INFO` and `ETHTOOL_SFEATURES`.
const GET_NAMES: u32 = 0x1b;
const COUNT_NAMES: u32 = 0x37;
const SET_FEATURES: u32 = 0x3b;
/// `ETH_SS_FEATURES`: the set of the features' names.
const FEATURES: u32 = 4;
/// `ETH_GSTRING_LEN`, in words.
const NAME_WORDS: usize = 8;

/// `struct ethtool_value`.
#[repr(C)]
struct Flags {
    command: u32,
    flags: u32,
}

/// Disables VLAN stripping. Does nothing if it is already off, or if the interface has no such
/// setting.
///
/// # Errors
/// The card cannot disable VLAN stripping.
pub(crate) fn keep_vlan_tags(interface: &str) -> io::Result<()> {
    let flags = match ask(interface, GET_FLAGS, 0) {
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => return Ok(()),
        flags => flags?,
    };
    if flags & TAKES_TAGS_OFF != 0 {
        ask(interface, SET_FLAGS, flags & !TAKES_TAGS_OFF)?;
    }
    Ok(())
}

/// Turns off the features with these names, as `ethtool -k` lists them. A feature that the
/// interface lacks or cannot change stays as it is.
///
/// # Errors
/// The interface does not exist, or its driver fails.
pub(crate) fn turn_features_off(interface: &str, unwanted: &[&str]) -> io::Result<()> {
    // `struct ethtool_sset_info`, whose mask has 64 bits, and one count.
    const _: () = assert!(cfg!(target_endian = "little"));
    let mut info = [COUNT_NAMES, 0, 1 << FEATURES, 0, 0];
    // SAFETY: the mask names one set, and its count has a slot.
    unsafe { call(interface, &raw mut info) }?;
    let count = info[4] as usize;
    // `struct ethtool_gstrings`.
    let mut names = vec![0; 3 + count * NAME_WORDS];
    names[..3].copy_from_slice(&[GET_NAMES, FEATURES, info[4]]);
    // SAFETY: every name has a slot, and their number is a constant of the kernel.
    unsafe { call(interface, names.as_mut_ptr()) }?;
    // `struct ethtool_sfeatures`: for each 32 features, those to change and their new values.
    let blocks = count.div_ceil(32);
    let mut change = vec![0; 2 + 2 * blocks];
    change[..2].copy_from_slice(&[SET_FEATURES, blocks as u32]);
    for (bit, words) in names[3..].chunks(NAME_WORDS).enumerate() {
        let name = words.iter().flat_map(|word| word.to_ne_bytes());
        let name = name.take_while(|byte| *byte != 0);
        if unwanted.iter().any(|one| one.bytes().eq(name.clone())) {
            change[2 + 2 * (bit / 32)] |= 1 << (bit % 32);
        }
    }
    // SAFETY: it has as many blocks as it says.
    unsafe { call(interface, change.as_mut_ptr()) }
}

fn ask(interface: &str, command: u32, flags: u32) -> io::Result<u32> {
    let mut value = Flags { command, flags };
    // SAFETY: both commands take this struct.
    unsafe { call(interface, &raw mut value) }?;
    Ok(value.flags)
}

/// Runs the command that `value` begins with.
///
/// # Safety
/// `value` points to all the bytes that the command reads and writes.
unsafe fn call<T>(interface: &str, value: *mut T) -> io::Result<()> {
    let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0))?;
    let name = CString::new(interface)?;
    // SAFETY: the fields are integers and a raw pointer, so zero is valid.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    let name = name.as_bytes_with_nul().iter();
    for (to, from) in request.ifr_name.iter_mut().zip(name) {
        *to = *from as libc::c_char;
    }
    request.ifr_ifru.ifru_data = value.cast();
    // SAFETY: `request` holds the interface's name and points to `value`, which the kernel reads
    // and writes. Both outlive the call.
    if unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL, &raw mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
