use crate::Spec;

pub(crate) const ALL: &[Spec] = &[];
