//! Lets `cargo xtask dist` link the member itself. `xtask/src/dist/link.rs` says why.

const WRAPPER: &str = "FAIRLEAD_LINK_WRAPPER";

fn main() {
    println!("cargo::rerun-if-env-changed={WRAPPER}");
    if let Ok(wrapper) = std::env::var(WRAPPER) {
        // gcc then passes the linker's command to this one.
        println!("cargo::rustc-link-arg-bins=-wrapper");
        println!("cargo::rustc-link-arg-bins={wrapper}");
    }
}
