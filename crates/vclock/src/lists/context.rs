//! The serde form of a causal context as lists: its vector, its *gaps* (the known writes beyond the
//! vector), and its *marks* (metadata for last-writer-wins, expiry and retries) if it has any.
//!
//! A binary format such as postcard does not say how many fields follow. There, a last gap with the
//! counter 0, which no write has, announces the marks.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};

use super::Listed;
use crate::inline::InlineVec;
use crate::marks::Marks;
use crate::{Attempt, CausalContext, Dot, HybridTime, VersionVector};

/// The counter of the gap that announces marks.
const MARKS_FOLLOW: u64 = 0;

/// The fields of a context, for writing and for reading.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename = "CausalContext", deny_unknown_fields)]
struct ContextFields<V, A> {
    vector: V,
    gaps: Vec<Dot<A>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    marks: Option<MarksFields<A>>,
}

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename = "Marks", deny_unknown_fields)]
struct MarksFields<A> {
    cut: Option<(HybridTime, Dot<A>)>,
    expires_by_ms: Option<u64>,
    /// The live attempts. The name of this field is part of the serialized form.
    standing: Vec<(Dot<A>, Attempt)>,
    replaced: Vec<Attempt>,
}

impl<A: Ord + Clone + Serialize> Serialize for Listed<&CausalContext<A>> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let context = self.0;
        let mut fields = ContextFields {
            vector: Listed(context.vector()),
            gaps: context.gaps().collect(),
            marks: None,
        };

        if let Some(marks) = context.marks()
            && let Some(first) = context.vector().tips().first().or(fields.gaps.first())
        {
            if !serializer.is_human_readable() {
                let announcement = Dot::new(first.actor.clone(), MARKS_FOLLOW);
                fields.gaps.push(announcement);
            }
            fields.marks = Some(MarksFields {
                cut: marks.cut.clone(),
                expires_by_ms: marks.expires_by_ms,
                standing: marks.live.to_vec(),
                replaced: marks.replaced.to_vec(),
            });
        }
        fields.serialize(serializer)
    }
}

impl<'de, A: Ord + Clone + Deserialize<'de>> Deserialize<'de> for Listed<CausalContext<A>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = FieldsVisitor {
            is_human_readable: deserializer.is_human_readable(),
            actor: PhantomData,
        };
        let names = &["vector", "gaps", "marks"];
        let fields = deserializer.deserialize_struct("CausalContext", names, visitor)?;
        fields.into_context().map(Self).map_err(Error::custom)
    }
}

impl<A: Ord + Clone> ContextFields<Listed<VersionVector<A>>, A> {
    fn into_context(mut self) -> Result<CausalContext<A>, crate::Error> {
        if self.marks.is_some() && announces_marks(&self.gaps) {
            self.gaps.pop();
        }
        let mut context = CausalContext::from_parts(self.vector.0, inline(self.gaps))?;

        if let Some(fields) = self.marks {
            let marks = Box::new(Marks {
                cut: fields.cut,
                expires_by_ms: fields.expires_by_ms,
                live: inline(fields.standing),
                replaced: inline(fields.replaced),
            });
            marks.check()?;
            context.attach_marks(marks)?;
        }
        Ok(context)
    }
}

/// Reads the fields of a context. In a binary format, a derived visitor would read past the end of
/// a context without marks.
struct FieldsVisitor<A> {
    is_human_readable: bool,
    actor: PhantomData<A>,
}

impl<'de, A: Ord + Clone + Deserialize<'de>> Visitor<'de> for FieldsVisitor<A> {
    type Value = ContextFields<Listed<VersionVector<A>>, A>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("struct CausalContext")
    }

    fn visit_map<M: MapAccess<'de>>(self, fields: M) -> Result<Self::Value, M::Error> {
        ContextFields::deserialize(MapAccessDeserializer::new(fields))
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut fields: S) -> Result<Self::Value, S::Error> {
        let missing = S::Error::missing_field;
        let vector = fields.next_element()?.ok_or_else(|| missing("vector"))?;
        let gaps: Vec<Dot<A>> = fields.next_element()?.ok_or_else(|| missing("gaps"))?;
        let marks = if self.is_human_readable || announces_marks(&gaps) {
            fields.next_element()?.flatten()
        } else {
            None
        };
        Ok(ContextFields {
            vector,
            gaps,
            marks,
        })
    }
}

fn announces_marks<A>(gaps: &[Dot<A>]) -> bool {
    gaps.last().is_some_and(|gap| gap.counter == MARKS_FOLLOW)
}

fn inline<T: Clone, const N: usize>(items: Vec<T>) -> InlineVec<T, N> {
    let mut list = InlineVec::new();
    items.into_iter().for_each(|item| list.push(item));
    list
}
