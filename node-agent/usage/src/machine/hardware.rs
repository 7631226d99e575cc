//! The faults that the hardware counts: errors of the memory, and CPUs that were too hot.

use std::{collections::BTreeMap, fs, path::Path};

use fairlead_metrics::{Page, Type::Counter};

use crate::kernel_file::{number, read, try_read};

#[rustfmt::skip]
const MEMORY_ERRORS: [(&str, &str, &str); 2] = [
    ("node_edac_correctable_errors_total", "Errors of the memory that were corrected.", "ce_count"),
    ("node_edac_uncorrectable_errors_total", "Errors of the memory that were not.", "ue_count"),
];

pub(super) fn write(page: &mut Page, sys: &Path) {
    let controllers = sys.join("devices/system/edac/mc");
    for (name, help, file) in MEMORY_ERRORS {
        let mut family = page.family(name, Counter, help);
        for controller in numbered(&controllers, "mc") {
            if let Ok(count) = try_read(&controllers.join(format!("mc{controller}")), file) {
                family.sample(&[("controller", controller.as_str())], number(&count));
            }
        }
    }

    let cpus = sys.join("devices/system/cpu");
    let throttles = numbered(&cpus, "cpu").into_iter().filter_map(|cpu| {
        let folder = cpus.join(format!("cpu{cpu}"));
        let count = try_read(&folder, "thermal_throttle/core_throttle_count").ok()?;
        let topology = ["topology/core_id", "topology/physical_package_id"];
        Some((topology.map(|file| read(&folder, file)), number(&count)))
    });
    let help = "The times that a core was slowed for its heat.";
    let mut family = page.family("node_cpu_core_throttles_total", Counter, help);
    // The threads of one core show the same count.
    for ([core, package], count) in BTreeMap::from_iter(throttles) {
        family.sample(&[("core", core.trim()), ("package", package.trim())], count);
    }
}

/// The numbers in the names of `folder` that consist of `prefix` and a number.
fn numbered(folder: &Path, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| {
        let number: u32 = entry
            .file_name()
            .to_str()?
            .strip_prefix(prefix)?
            .parse()
            .ok()?;
        Some(number.to_string())
    });
    numbers.collect()
}
