//! Converts the messages that concern all data of a key: its delete, and the names of its types.

use dynamokv_api::{DataType, DeleteKey, Failure, Keys, Operation, Request};

use crate::pb;
use crate::request::{mode_of, of_object, timeout_ms_of, with_limits};

impl TryFrom<pb::DeleteKeyRequest> for Request {
    type Error = Failure;

    fn try_from(message: pb::DeleteKeyRequest) -> Result<Self, Failure> {
        let mut delete = DeleteKey::default();
        delete.from = message.from;
        delete.spares_items = message.spares_items;
        delete.attempt.idempotency_key = message.idempotency_key;
        delete.attempt.repeated = message.repeated;

        let request = Self::new(message.keyspace, message.key, delete);
        let request = with_limits(request, message.quorum, message.timeout_ms);
        of_object(request, None, message.mode)
    }
}

/// The caller sets the deadline, which is a field of the [`pb::Call`].
impl TryFrom<Request> for pb::DeleteKeyRequest {
    type Error = Failure;

    fn try_from(request: Request) -> Result<Self, Failure> {
        let mode = mode_of(&request);
        let timeout_ms = timeout_ms_of(&request);
        let (Operation::DeleteKey(delete), None) = (request.operation, request.sort) else {
            return Err(Failure::malformed("operation: not the delete of a key"));
        };

        Ok(Self {
            keyspace: request.keyspace,
            key: request.key,
            from: delete.from,
            spares_items: delete.spares_items,
            quorum: request.quorum,
            mode,
            timeout_ms,
            idempotency_key: delete.attempt.idempotency_key,
            repeated: delete.attempt.repeated,
        })
    }
}

impl From<Vec<DataType>> for pb::DataTypes {
    fn from(types: Vec<DataType>) -> Self {
        let names = types.iter().map(DataType::to_string).collect();
        Self { names }
    }
}

/// Leaves out the types of later releases.
impl From<pb::DataTypes> for Vec<DataType> {
    fn from(message: pb::DataTypes) -> Self {
        let names = message.names.iter();
        names.filter_map(|name| DataType::named(name)).collect()
    }
}

/// Returns the reply to the listing `id`.
pub(crate) fn listed(id: u64, mut keys: Keys) -> pb::Reply {
    pb::Reply {
        types: keys.types.drain(..).map(Into::into).collect(),
        ..pb::Reply::plain(id, pb::reply::Outcome::ListKeys(keys.into()))
    }
}
