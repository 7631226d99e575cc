//! Reads and writes `guards` through `mmap`.

use std::io;
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;

use aya::maps::MapData;
use fairlead_dataplane_common::guard::{ROOT, Root};
use fairlead_plan::tables::guards::Image;

use crate::kernel::sys::Window;

/// The map `guards`.
#[derive(Debug)]
pub struct Guards(pub(crate) MapData);

impl Guards {
    /// Writes `image` at its offset, and then puts it in force. Fails if the map ends before.
    pub fn write(&mut self, image: &Image) -> io::Result<()> {
        if !image.is_empty() {
            let window = self.window(image.root().at(), image.len())?;
            for (cell, word) in window.u64s().iter().zip(image.words()) {
                cell.store(word, Ordering::Relaxed);
            }
        }
        self.window(ROOT, 1)?.u64s()[0].store(image.root().0, Ordering::Release);
        Ok(())
    }

    /// The image in force.
    pub fn read(&self) -> io::Result<Image> {
        let root = Root(self.words(ROOT, 1)?[0]);
        if root.slots() == 0 {
            return Ok(Image::default());
        }
        let length = self.words(root.at(), 1)?[0] as u32;
        Ok(Image::found(root, self.words(root.at(), length)?))
    }

    fn words(&self, first: u32, count: u32) -> io::Result<Vec<u64>> {
        let window = self.window(first, count)?;
        Ok(window
            .u64s()
            .iter()
            .map(|word| word.load(Ordering::Relaxed))
            .collect())
    }

    fn window(&self, first: u32, count: u32) -> io::Result<Window> {
        let bytes = |words: u32| words as usize * size_of::<u64>();
        Window::open(self.0.fd().as_fd(), bytes(first), bytes(count))
    }
}
