//! Array maps that are read and written by ranges.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use aya::Pod;
use aya::maps::{Array, MapData, MapError};

use crate::kernel::sys;

/// A large array, read and written by ranges.
pub struct Slots<V: Pod> {
    array: Array<MapData, V>,
    fd: OwnedFd,
}

impl<V: Pod> Slots<V> {
    /// Wraps `array`. `fd` is a second descriptor of the same map.
    pub(crate) fn new(array: Array<MapData, V>, fd: OwnedFd) -> Self {
        Self { array, fd }
    }

    /// The number of elements.
    pub fn capacity(&self) -> u32 {
        self.array.len()
    }

    /// Reads one element.
    pub fn get(&self, index: u32) -> Result<V, MapError> {
        self.array.get(&index, 0)
    }

    /// Writes one element.
    pub fn set(&mut self, index: u32, value: V) -> Result<(), MapError> {
        self.array.set(index, &value, 0)
    }

    /// Reads `count` elements from `first` on; fewer if the array ends before.
    pub fn read(&self, first: u32, count: usize) -> io::Result<Vec<V>> {
        sys::read_array(self.fd.as_fd(), first, count)
    }

    /// Writes `values` from `first` on.
    pub fn write(&mut self, first: u32, values: &[V]) -> io::Result<()> {
        sys::write_array(self.fd.as_fd(), first, values)
    }
}
