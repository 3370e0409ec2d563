//! Parses and compares the UUID by which a machine's firmware identifies it.

use super::Problem;

/// Parses a UUID. All zeros and all ones mean that the firmware has none.
pub(super) fn parse(text: &str) -> Option<u128> {
    let digits = text.replace('-', "");
    let uuid = u128::from_str_radix(&digits, 16).ok();
    uuid.filter(|uuid| digits.len() == 32 && ![0, u128::MAX].contains(uuid))
}

/// Parses the UUID of a target or its Node.
pub(super) fn expected(text: &str) -> Result<u128, Problem> {
    parse(text).ok_or_else(|| Problem::misconfigured("the systemUUID is invalid"))
}

/// Fails unless the UUID that was `found` for `subject` is the expected one.
pub(super) fn check(subject: &str, found: u128, expected: u128) -> Result<(), Problem> {
    if expected == found || expected == swap_fields(found) {
        return Ok(());
    }
    let message = format!("{subject} is {found:032x}, not {expected:032x}");
    Err(Problem::new("UUIDMismatch", message))
}

/// Reverses the first three fields. SMBIOS stores them little-endian, and firmware and devices do
/// not always agree on that.
fn swap_fields(uuid: u128) -> u128 {
    let mut bytes = uuid.to_be_bytes();
    for field in [0..4, 4..6, 6..8] {
        bytes[field].reverse();
    }
    u128::from_be_bytes(bytes)
}
