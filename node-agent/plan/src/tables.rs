//! The data structures behind the lookup maps: Maglev tables, the cuckoo table of frontends, and
//! the allocators of slots and ranges.

pub mod cuckoo;
pub mod guards;
pub mod lut;
pub mod maglev;
pub mod moving;
pub mod recipe;
pub mod slot_map;
pub mod sources;
