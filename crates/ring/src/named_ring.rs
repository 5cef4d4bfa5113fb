//! A ring for callers that name their nodes by strings instead of ids.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::names::Names;
use crate::{Error, Member, NamedMember, NodeId, PartitionId, PartitionRing, Placement};
use crate::{Result, Token};

/// A placement whose members are named by strings, and whose keys are bytes.
///
/// The id of a member is [`NodeId::from_name`], and the token of a key is [`Token::of`] with an
/// empty keyspace. A look-up costs that of the placement, and usually O(1) for each name. For keys
/// with another hash, look up their tokens in the [`placement`](Self::placement).
///
/// After a change, [`diff`](crate::diff) and [`releases`](crate::releases) say which partitions to
/// copy and which to delete:
///
/// ```
/// # use dynamokv_ring::{NamedRing, diff, releases};
/// let none = NamedRing::new(256, 2, [""; 0])?;
/// let three = none.next(2, ["ash", "birch", "cedar"])?;
/// let four = three.next(2, ["ash", "birch", "cedar", "dogwood"])?;
///
/// // First copy the keys whose `partition_of` is `step.partition`.
/// let moves = diff(three.placement(), four.placement())?;
/// assert!(moves.iter().all(|step| four.name(step.to) == Some("dogwood")));
/// // Then use the new ring, and delete what the former owners no longer need.
/// assert_eq!(releases(three.placement(), four.placement())?.len(), 2 * 256 / 4);
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedRing<P = PartitionRing> {
    placement: P,
    names: Names,
}

impl NamedRing {
    /// Places the members by [`PartitionRing::new`].
    ///
    /// # Errors
    /// Those of [`with_placement`](Self::with_placement) and of [`PartitionRing::new`].
    pub fn new(
        partitions: u32,
        replicas: usize,
        members: impl IntoIterator<Item = impl Into<NamedMember>>,
    ) -> Result<Self> {
        Self::with_placement(members, |members| {
            PartitionRing::new(partitions, replicas, members)
        })
    }

    /// Returns the ring after a membership change, by [`PartitionRing::next`].
    ///
    /// # Errors
    /// Those of [`with_placement`](Self::with_placement) and of [`PartitionRing::next`].
    /// [`Error::NameCollision`] also if a new name has the id of a present one.
    pub fn next(
        &self,
        replicas: usize,
        members: impl IntoIterator<Item = impl Into<NamedMember>>,
    ) -> Result<Self> {
        let next = Self::with_placement(members, |members| self.placement.next(replicas, members))?;
        // A new name must not have the id of a present one, or its member would be taken to have
        // that one's data.
        for (id, name) in next.names.iter() {
            if let Some(present) = self.names.get(id).filter(|present| *present != name) {
                let first = present.into();
                let second = name.into();
                return Err(Error::NameCollision { first, second });
            }
        }
        Ok(next)
    }
}

impl<P: Placement> NamedRing<P> {
    /// Places the members by any placement, which `place` creates from them.
    ///
    /// ```
    /// # use dynamokv_ring::{NamedRing, TokenRing};
    /// let classic = |all| TokenRing::checked(128, 1, all);
    /// let ring = NamedRing::with_placement(["ash", "birch"], classic)?;
    /// assert!(matches!(ring.owner("report"), Some("ash" | "birch")));
    /// # Ok::<(), dynamokv_ring::Error>(())
    /// ```
    ///
    /// This also restores a ring that `next` made, from its members, table and fingerprint:
    ///
    /// ```
    /// # use dynamokv_ring::{NamedRing, PartitionRing, Placement};
    /// let ring = NamedRing::new(64, 1, ["ash"])?.next(1, ["ash", "birch"])?;
    /// let table = ring.placement().to_table();
    /// let fingerprint = ring.placement().fingerprint();
    ///
    /// let saved = |all| PartitionRing::from_table(64, 1, all, &table, fingerprint);
    /// let restored = NamedRing::with_placement(ring.members(), saved)?;
    /// assert_eq!(restored.placement().to_table(), table);
    /// # Ok::<(), dynamokv_ring::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::DuplicateName`], [`Error::NameCollision`], [`Error::ZeroWeight`], or the error of
    /// `place`.
    pub fn with_placement(
        members: impl IntoIterator<Item = impl Into<NamedMember>>,
        place: impl FnOnce(Vec<Member>) -> Result<P>,
    ) -> Result<Self> {
        let mut placed = Vec::new();
        let mut names = BTreeMap::new();
        for member in members {
            let (member, name) = member.into().split()?;
            match names.remove(&member.id) {
                Some(first) if first == name => return Err(Error::DuplicateName { name }),
                Some(first) => {
                    return Err(Error::NameCollision {
                        first,
                        second: name,
                    });
                }
                None => names.insert(member.id, name),
            };
            placed.push(member);
        }
        let placement = place(placed)?;
        let names = Names::new(names);
        Ok(NamedRing { placement, names })
    }

    /// Returns the first owner of a key, or `None` if the ring has no members.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<&str> {
        self.owners(key).next()
    }

    /// Returns the preference list of a key, as [`Placement::owners_of`]. Does not allocate.
    pub fn owners(&self, key: impl AsRef<[u8]>) -> impl Iterator<Item = &str> {
        let owners = self.placement.owners_of(self.partition_of(key));
        owners.iter().filter_map(|&id| self.name(id))
    }

    /// Returns every member once, the owners of the key first, as [`Placement::ranking_of`].
    pub fn ranking(&self, key: impl AsRef<[u8]>) -> Vec<&str> {
        let ranking = self.placement.ranking_of(self.partition_of(key));
        ranking.into_iter().filter_map(|id| self.name(id)).collect()
    }

    /// Returns the partition of a key.
    pub fn partition_of(&self, key: impl AsRef<[u8]>) -> PartitionId {
        self.placement.partition_of(Token::of(b"", key.as_ref()))
    }

    /// Returns the name of the member with this id. Usually O(1), at most O(log members).
    pub fn name(&self, id: NodeId) -> Option<&str> {
        self.names.get(id)
    }

    /// Returns the members ordered by id, from which a caller derives those of the next ring.
    pub fn members(&self) -> impl Iterator<Item = NamedMember> {
        self.placement.members().iter().filter_map(|member| {
            let named = NamedMember::new(self.name(member.id)?).with_weight(member.weight.get());
            Some(named.with_zone(member.zone.clone()))
        })
    }

    /// Returns the placement, which knows the members by their ids.
    pub fn placement(&self) -> &P {
        &self.placement
    }
}
