//! A VPN without encryption: two devices that have no Ethernet, and a process that copies packets between them.

use std::fs::File;
use std::io::{Read, Write};
use std::sync::mpsc;
use std::thread;

use anyhow::{Context, Result};

use crate::{NetNs, sys};

/// Copies packets between the tun device `near` of this namespace and the tun device `far` of the namespace `netns`,
/// until one of them is deleted.
///
/// # Errors
/// A device or the namespace cannot be opened.
pub fn relay(near: &str, netns: &str, far: &str) -> Result<()> {
    let near = sys::open_tun(near).with_context(|| format!("open the device {near}"))?;
    let opened = NetNs::open(netns)?.run(|| sys::open_tun(far))?;
    let far = opened.with_context(|| format!("open the device {far} of {netns}"))?;
    let (ended, end) = mpsc::channel();
    for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
        let ended = ended.clone();
        thread::spawn(move || {
            copy(from, to);
            ended.send(())
        });
    }
    end.recv().context("wait for the end of a device")
}

fn copy(mut from: File, mut to: File) {
    let mut packet = vec![0; 65_536];
    while let Ok(size) = from.read(&mut packet) {
        // A device that is down loses the packet.
        let _ = to.write_all(&packet[..size]);
    }
}
