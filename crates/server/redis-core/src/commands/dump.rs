//! The Redis commands `DUMP` and `RESTORE`. Their payload is not that of Redis: it has `MAGIC`, the
//! media type with its length, the stored value, and a checksum of all that.
//!
//! `words` has the name of a command, then its arguments. `anywhere` lets a command run in a
//! last-writer-wins keyspace, which has no *agreement*: nothing makes a command atomic there.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::Outcome;
use super::expiry::{PX, PXAT};
use crate::Group::Keys;
use crate::errors::{self, error};
use crate::options::Options;
use crate::value::{Kind, element};
use crate::{Expiry, Key, Reply, Spec, cost, integer};

pub(super) const COMMANDS: &[Spec] = &[
    Keys.read("dump", 2, dump).anywhere(),
    Keys.write("restore", -4, restore).anywhere(),
];

const MAGIC: &[u8] = b"DKV1";
/// A payload can come from any client, and must not bring a media type that a store refuses.
const MEDIA_TYPE_BYTES_MAX: usize = 256;
const INVALID_PAYLOAD: Reply = error(
    "ERR DUMP payload version or checksum are wrong; restore only what DUMP of DynamoKV has \
     returned, and copy a value of Redis by the commands of its type",
);

fn dump(key: &mut Key, _: &[Bytes]) -> Outcome {
    let Some((body, media_type)) = key.encoded()? else {
        return Ok(Reply::Null);
    };
    // The copy counts against the request's limits of work and memory.
    key.meter.charge(cost::of_bytes(body.len()))?;
    key.meter.require_memory(body.len())?;

    let mut payload = MAGIC.to_vec();
    element::put(media_type.unwrap_or_default().as_bytes(), &mut payload);
    payload.reserve_exact(body.len() + size_of::<u64>());
    payload.extend_from_slice(&body);
    payload.extend(xxh3_64(&payload).to_le_bytes());
    Ok(Reply::bulk(payload))
}

/// Returns the body and media type in a payload.
fn unpack(payload: &Bytes) -> Option<(Bytes, Option<String>)> {
    let (content, checksum) = payload.split_last_chunk()?;
    let mut body = content.strip_prefix(MAGIC)?;
    if xxh3_64(content) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let media_type = element::take(&mut body).filter(|name| name.len() <= MEDIA_TYPE_BYTES_MAX)?;
    let media_type = String::from_utf8(media_type.into()).ok()?;
    Some((
        payload.slice_ref(body),
        Some(media_type).filter(|name| !name.is_empty()),
    ))
}

fn restore(key: &mut Key, words: &[Bytes]) -> Outcome {
    let mut replaces = false;
    // The ttl is in milliseconds from now, or with `ABSTTL` since the Unix epoch (`PXAT`).
    let mut scale = PX;
    // No key is evicted, so these two options are only checked.
    let mut has_idle_time = false;
    let mut has_frequency = false;
    let mut options = Options::new(&words[4..]);
    while let Some(option) = options.next() {
        match &*option {
            b"replace" => replaces = true,
            b"absttl" => scale = PXAT,
            b"idletime" if !has_frequency => match integer(options.value()?)? {
                0.. => has_idle_time = true,
                _ => return Err(error("ERR Invalid IDLETIME value, must be >= 0")),
            },
            b"freq" if !has_idle_time => match integer(options.value()?)? {
                0..=255 => has_frequency = true,
                _ => return Err(error("ERR Invalid FREQ value, must be >= 0 and <= 255")),
            },
            _ => return Err(errors::SYNTAX),
        }
    }

    if !replaces {
        key.require_agreement(&words[0], " without REPLACE")?;
        if key.exists() {
            return Err(error("BUSYKEY Target key name already exists."));
        }
    }

    let ttl = integer(&words[2])?;
    if ttl < 0 {
        return Err(error("ERR Invalid TTL value, must be >= 0"));
    }
    // Redis might accept this payload, so `refuse` lets a script that ends here have no effect.
    let (body, media_type) = unpack(&words[3]).ok_or_else(|| key.refuse(INVALID_PAYLOAD))?;
    if Kind::of(media_type.as_deref()) != Kind::String {
        key.require_agreement(&words[0], " of a collection")?;
    }

    let expiry = match ttl {
        0 => Expiry::Unstated,
        _ => scale.expiry(key, &words[0], ttl)?,
    };
    // A value that has expired already deletes the key, and so needs no write if there is none.
    if key.exists() || !key.has_passed(expiry) {
        key.replace(body, media_type, expiry)?;
    }
    Ok(Reply::OK)
}
