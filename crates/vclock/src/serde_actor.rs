//! Chooses how serde writes a clock: in a compact binary encoding, or as lists of dots.
//!
//! A *clock* is a version vector or a causal context. An *actor* is the id of a writer, and a *dot*
//! names one write by its actor and a counter. Only some types of actors have the compact encoding.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use crate::{Actor, CausalContext, Error, VersionVector};

/// A type of actor whose clocks can be used with serde. They implement `Serialize` and
/// `Deserialize` if the actor does.
///
/// Clocks of an [`Actor`] are written to binary formats in their compact encoding, all others as
/// lists. Rust cannot choose a form by whether a type has a trait, so a type of your own needs this
/// empty implementation. For a type from another crate, use [`lists`](crate::lists).
///
/// ```
/// use dynamokv_vclock::{SerdeActor, VersionVector};
///
/// #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
/// enum Device {
///     Phone(String),
/// }
/// impl SerdeActor for Device {}
///
/// let mut clock = VersionVector::new();
/// clock.increment(Device::Phone("ann".into()));
/// assert_eq!(serde_json::to_string(&clock)?, r#"[[{"Phone":"ann"},1]]"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
///
/// # Serialized forms
///
/// Lists of dots must be in ascending order without duplicates, or they are refused. In JSON,
/// whitespace and the order of fields are free. The table shows clocks of `ActorId`. Binary formats
/// use the compact [encoding](crate::Actor#encoding) only if the actor type implements `Actor`, as
/// `ActorId` and `u64` do. With other actors, such as `String`, a clock is a list of dots in every
/// format.
///
/// | type | human-readable (JSON, TOML, ...) | binary (postcard, ...) |
/// |---|---|---|
/// | `Epoch` | `"1f"`, hexadecimal | `u64` |
/// | `ActorId` | `"00000000000000ab.1f"` | node, epoch |
/// | `Dot` | `["00000000000000ab.1f", 3]` | actor, counter |
/// | `VersionVector` | list of such dots, ascending | bytes, of `encode` |
/// | `CausalContext` | `{"vector": [...], "gaps": [...]}` | bytes, of `encode` |
/// | `Siblings` | `{"context": {...}, "values": [[dot, value], ...]}` | context, list |
/// | `Changes` | `{"news": {...}, "unchanged": [{"actor": a, "runs": [...]}]}` | siblings, list |
/// | `Position` | `{"epoch": "1f", "counter": 3}` | epoch, counter |
/// | `HybridTime` | number | `u64` |
///
/// A run of `Changes` is `{"step": 2, "span": 1}`. Its first counter is `step` after the last one
/// of the actor's previous run, or after 0. Its last counter is `span` after its first.
///
/// The lists of a context with [marks](crate::Mark) have a third field, `marks`, with `cut`,
/// `expires_by_ms`, and two lists of [attempts](crate::Attempt): `standing` has those whose values
/// are not known to be replaced, and `replaced` the others. Binary formats have no field names, so
/// an extra dot with the counter 0 at the end of `gaps` tells the decoder that `marks` follows.
#[diagnostic::on_unimplemented(
    note = "add `impl SerdeActor for {Self} {{}}`, or use `#[serde(with = \"dynamokv_vclock::lists\")]`"
)]
pub trait SerdeActor: Ord + Clone {
    // The compact encodings. With `None`, the clock is written as lists.
    #[doc(hidden)]
    const VECTOR: Option<Codec<VersionVector<Self>>> = None;
    #[doc(hidden)]
    const CONTEXT: Option<Codec<CausalContext<Self>>> = None;
}

/// The compact encoding of a clock.
#[doc(hidden)]
pub struct Codec<T> {
    pub(crate) encode: fn(&T, &mut Vec<u8>),
    pub(crate) decode: fn(&[u8]) -> Result<T, Error>,
}

impl<A: Actor> SerdeActor for A {
    const VECTOR: Option<Codec<VersionVector<A>>> = Some(Codec {
        encode: VersionVector::encode,
        decode: VersionVector::decode,
    });
    const CONTEXT: Option<Codec<CausalContext<A>>> = Some(Codec {
        encode: CausalContext::encode,
        decode: CausalContext::decode,
    });
}

macro_rules! as_lists {
    ($($actor:ty),*) => { $(impl SerdeActor for $actor {})* };
}

as_lists!(String, &str, Box<str>, Rc<str>, Cow<'_, str>, char);
as_lists!(u8, u16, u32, u128, usize, i8, i16, i32, i64, i128, isize);
as_lists!(Vec<u8>, IpAddr, SocketAddr);
#[cfg(target_has_atomic = "ptr")]
as_lists!(alloc::sync::Arc<str>);

impl<const N: usize> SerdeActor for [u8; N] {}

impl<A: Ord + Clone, B: Ord + Clone> SerdeActor for (A, B) {}
