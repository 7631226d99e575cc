//! Keeps the agent alive and responsive while pods use all memory or all CPU.

use crate::sys;

/// Below every container's score, as kubelet's is.
const AGENT_OOM_SCORE: i32 = -999;
/// Gives each thread the weight of a pod that requests 3 CPUs.
const AGENT_NICENESS: i32 = -5;

/// Gives the calling process the agent's OOM score and CPU weight. Threads, shims and the DNS inherit them, so call
/// it before the first thread starts.
///
/// Without `CAP_SYS_RESOURCE` or `CAP_SYS_NICE`, the process keeps what it has. The Node's conditions name missing
/// capabilities. A niceness that the administrator has chosen stays too.
pub fn protect_agent() {
    let _not_permitted = std::fs::write("/proc/self/oom_score_adj", AGENT_OOM_SCORE.to_string());
    if sys::niceness() == 0 {
        let _not_permitted = sys::set_niceness(AGENT_NICENESS);
    }
}

/// Gives up the agent's CPU weight: pods decide how much work a shim and its steps have.
pub(crate) fn yield_to_agent() {
    if sys::niceness() < 0 {
        let _always_permitted = sys::set_niceness(0);
    }
}

/// Gives up the agent's OOM score, so that the kernel kills this step before any pod.
pub(crate) fn die_first() {
    let _always_permitted = std::fs::write("/proc/self/oom_score_adj", "1000");
}
