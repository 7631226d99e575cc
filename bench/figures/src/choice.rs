//! Flags that choose among the parts of a benchmark.

use clap::ValueEnum;

/// Each once, in their usual order. Naming none chooses all.
pub fn chosen<T: ValueEnum + PartialEq>(named: &[T]) -> Vec<T> {
    let is_chosen = |one: &&T| named.is_empty() || named.contains(one);
    let all = T::value_variants().iter();
    all.filter(is_chosen).cloned().collect()
}
