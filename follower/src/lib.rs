//! A node's log shipper: the program `fairlead-follower`.
//!
//! One thread obeys the agent (`process`). Each `pipeline` has a thread of its own. A `source` finds its files, a `log`
//! knows the positions in them, `framing` finds the records, and a `batch` hands them to an `output`. After the receiver's
//! response, the `positions` are saved.
//!
//! Refuses to know: Kubernetes' types, the control plane, and which pods a pipeline selects.

mod batch;
mod claims;
mod dial;
mod dropping;
mod folder;
mod framing;
mod level;
mod log;
mod output;
mod pipeline;
mod positions;
mod process;
mod record;
mod source;
mod store;
mod watches;

pub use dial::helper::{HELPER_ARGUMENT, run_helper};
pub use process::{Options, run};

/// The readers of pods' and receivers' bytes, for the fuzzer.
pub mod codec {
    pub use crate::{
        framing::{Format, records},
        output::kafka::{
            messages::{first_partitions_code, partition_leaders},
            sasl::scram_proof,
        },
    };
}
