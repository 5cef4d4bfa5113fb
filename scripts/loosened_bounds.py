"""Tells whether a line of `public_api.py` only asks less of its type parameters than an older one.

Every caller that met the old bounds then meets the new ones.
"""

import re

# A type parameter with its bounds: `A: Ord + Deserialize<'de>`.
BOUNDS = re.compile(
    r"\b([A-Z]): ([\w:]+(?:<'\w+>)?(?: \+ [\w:]+(?:<'\w+>)?)*)(?=[,>]| =| for|$)"
)
# The traits that a trait brings with it, as supertraits or by a blanket implementation. A test of
# dynamokv-vclock compiles only while this holds for `Actor`.
IMPLIED = {
    "Actor": {"Clone", "Copy", "Debug", "Eq", "Hash", "Ord", "PartialEq", "SerdeActor"}
}


def bounds(line: str) -> set[tuple[str, str]]:
    """Returns each parameter with each of its traits."""
    found = BOUNDS.findall(line)
    return {(name, trait) for name, traits in found for trait in traits.split(" + ")}


def loosens(new: str, old: str) -> bool:
    """Returns whether the lines are equal but for bounds, and the old ones imply the new ones.

    >>> loosens("impl<A: Clone + Ord> Default", "impl<A: Actor> Default")
    True
    >>> loosens("struct Clock<A = u64>", "struct Clock<A: Actor = u64>")
    True
    >>> loosens("impl<A: Actor> Default", "impl<A: Clone + Ord> Default")
    False
    >>> loosens("impl<V: Ord, A> Eq", "impl<V, A: Actor> Eq")
    False
    """
    if BOUNDS.sub(r"\1", new) != BOUNDS.sub(r"\1", old):
        return False
    given = bounds(old)
    implied = {(name, each) for name, trait in given for each in IMPLIED.get(trait, ())}
    return bounds(new) <= given | implied
