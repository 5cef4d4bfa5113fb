//! One pass over the *records* (fields, members or items) in the *body*, the stored value of a
//! Redis collection. It picks the records to decode, and *charges* its work to the meter that
//! limits a request, in estimated nanoseconds.

use super::Decode;
use super::records::{Id, Record};
use crate::Exceeded;
use crate::meter::Meter;

/// Records between two charges. Only the pass shows how many a body has, so it cannot be charged
/// ahead.
const RECORDS_PER_CHARGE: usize = 1024;

/// What a pass has found.
pub(crate) struct Scan {
    /// The number of records that it has passed.
    pub(crate) len: usize,
    /// The records that are to be decoded, in their stored order.
    pub(crate) chosen: Vec<Id>,
}

impl Scan {
    /// Shows the first `limit` records to `choose`. Charges `record_work` for each, and the
    /// decoding of the chosen ones. Returns `None` if the body is empty or a record is cut off.
    pub(crate) fn of<T: Decode>(
        body: &[u8],
        limit: usize,
        record_work: u64,
        meter: &mut Meter,
        mut choose: impl FnMut(Record) -> bool,
    ) -> Result<Option<Self>, Exceeded> {
        // Half of the ids are left for added records.
        if body.is_empty() || body.len() > (Id::MAX / 2) as usize {
            return Ok(None);
        }

        let mut len = 0;
        let mut chosen = Vec::new();
        let mut rest = body;
        while len < limit && !rest.is_empty() {
            let chosen_before = chosen.len();
            let due = RECORDS_PER_CHARGE.min(limit - len);
            let mut passed = 0;
            while passed < due && !rest.is_empty() {
                let id = (body.len() - rest.len()) as Id;
                let Some(record) = T::take_record(&mut rest) else {
                    meter.charge(passed as u64 * T::DECODING_WORK)?;
                    return Ok(None);
                };
                if choose(record) {
                    chosen.push(id);
                }
                passed += 1;
            }

            let decoding_work = (chosen.len() - chosen_before) as u64 * T::DECODING_WORK;
            meter.charge(passed as u64 * record_work + decoding_work)?;
            len += passed;
        }
        Ok(Some(Self { len, chosen }))
    }
}
