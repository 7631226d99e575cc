//! How much costly work the requests of all workers may cause together.

mod passwords;

use std::{sync::Arc, time::Instant};

use fairlead_routing::Limiter;
use tokio::sync::Semaphore;

use self::passwords::Passwords;

const MIRRORS_MAX: usize = 1024;
/// The largest backlog of all mirrors together.
const MIRROR_BACKLOG_BYTES_MAX: usize = 32 << 20;
/// Each takes about 350 KiB. Further responses go out as they are.
const COMPRESSORS_MAX: usize = 128;

/// They outlive every state.
pub(crate) struct Allowances {
    /// The zero of the limiter's times.
    pub(crate) started: Instant,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) passwords: Passwords,
    /// A permit for each copy of a request.
    pub(crate) mirrors: Arc<Semaphore>,
    /// A permit for each byte that waits for a mirror.
    pub(crate) mirror_backlog: Arc<Semaphore>,
    /// A permit for each response that is being compressed.
    pub(crate) compressors: Arc<Semaphore>,
}

impl Default for Allowances {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            limiter: Arc::default(),
            passwords: Passwords::default(),
            mirrors: Arc::new(Semaphore::new(MIRRORS_MAX)),
            mirror_backlog: Arc::new(Semaphore::new(MIRROR_BACKLOG_BYTES_MAX)),
            compressors: Arc::new(Semaphore::new(COMPRESSORS_MAX)),
        }
    }
}
