//! Random decisions that depend only on the seed and a name, so that all processes make the same
//! ones.

use twox_hash::XxHash3_64;

/// Returns a random number for a name.
pub(crate) fn draw(seed: u64, name: &str) -> u64 {
    XxHash3_64::oneshot_with_seed(seed, name.as_bytes())
}

/// Returns a random element, or `None` if there are no choices.
pub(crate) fn one_of<T: Copy>(choices: &[T], seed: u64, name: &str) -> Option<T> {
    let index = draw(seed, name).checked_rem(choices.len() as u64)?;
    choices.get(index as usize).copied()
}
