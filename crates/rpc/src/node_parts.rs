//! What a whole DynamoKV node needs beyond reads, writes and gossip: the services for operators,
//! the limits of connections, and the headers and statuses of calls.

pub use dynamokv_coordinator::{PauseDetector, RequestId, present_version};
pub use dynamokv_objects::version_dot;
pub use dynamokv_proto::{
    AddressError, REQUEST_ID_HEADER, RequestIds, Topology, attach_request_id, endpoint, failure_in,
    host_port, request_id, status_of, topology_version,
};
pub use dynamokv_serve::{
    Connection, ConnectionSlot, ConnectionSlots, FreshStream, Freshness, Usage,
};

pub use crate::clock::machine_clock;
pub use crate::connection::channel_over;
pub use crate::deadline::less_response_time;
pub use crate::envelope::{Envelope, WrongNode};
pub use crate::monitor_service::MonitorService;
pub use crate::record_service::{RESTORE_HEADER, RecordService};
pub use crate::server::Load;
pub use crate::service::{AdminError, AdminService};
pub use crate::visible::{local_copy, values};
