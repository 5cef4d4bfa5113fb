//! The version of a key in an error message, where nodes without the field `present_version` have
//! it.

/// Precedes the version in the message of [`Error::VersionDiffers`](crate::Error::VersionDiffers).
/// Programs rely on it.
pub(crate) const PRESENT: &str = "present_version=";

/// Returns the version of the key in the message of a refused conditional write: 0 if the key does
/// not exist. `None` if the write was refused for another reason.
///
/// ```
/// # use dynamokv_quorum::{Error, present_version};
/// assert_eq!(present_version(&Error::VersionDiffers { present: 7 }.to_string()), Some(7));
/// assert_eq!(present_version(&Error::ExpiryOff.to_string()), None);
/// ```
pub fn present_version(message: &str) -> Option<u64> {
    let (_, rest) = message.split_once(PRESENT)?;
    rest.split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}
