//! Computes the *shape* of each gRPC request: where it has lists, and how long each may be. `walk`
//! checks encoded messages against it, before they are decoded.
//!
//! The shapes come from the protobuf descriptors, so a new list has a limit from the start.

use std::collections::HashMap;
use std::sync::LazyLock;

use dynamokv_api::crdt::ELEMENTS_MAX;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

use super::batch::OPERATIONS_MAX;
use crate::pb;

/// The lists that have a limit of their own. Tests compare it with the comment of the field.
const LIMITS: [(&str, usize); 9] = [
    ("Calls.calls", OPERATIONS_MAX),
    ("BatchRequest.operations", OPERATIONS_MAX),
    ("PipelineRequest.operations", OPERATIONS_MAX),
    ("CrdtNames.names", ELEMENTS_MAX),
    ("CrdtPut.entries", ELEMENTS_MAX),
    ("WriteRecordsRequest.records", 1_024),
    ("RestoreBatchRequest.records", 1_024),
    ("RestoreTokensRequest.tokens", 1_024),
    // Its elements are large, and nodes send at most 1,024.
    ("ReplicateRequest.requests", 16_384),
];

/// The limit of any other list. The longest that nodes send has each of 65,536 partitions.
const OTHER_MAX: usize = 1 << 18;

/// The fields of a message that are lists, or contain some.
pub(super) type Shape = [Field];

pub(super) struct Field {
    pub(super) number: u64,
    /// `None` for a single message.
    pub(super) list: Option<List>,
    /// The shape of the field's message, or of each element of its list.
    pub(super) shape: Box<Shape>,
}

/// A repeated field or a map.
pub(super) struct List {
    /// As `Message.field`.
    pub(super) name: String,
    pub(super) limit: usize,
    /// Fewest bytes of an element, if elements can be packed.
    pub(super) packed_bytes: Option<usize>,
}

/// Messages by their full name.
type Messages<'a> = HashMap<String, &'a DescriptorProto>;

static SHAPES: LazyLock<HashMap<String, Box<Shape>>> = LazyLock::new(|| {
    // No server starts with invalid descriptors, since reflection decodes them too.
    let descriptors = FileDescriptorSet::decode(pb::FILE_DESCRIPTOR_SET).unwrap_or_default();
    let mut messages = Messages::new();
    for file in &descriptors.file {
        let package = format!(".{}", file.package());
        add_messages(&mut messages, &package, &file.message_type);
    }

    let mut shapes = HashMap::new();
    for file in &descriptors.file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                shapes.insert(path, shape_of(&messages, method.input_type()));
            }
        }
    }
    shapes
});

/// Returns the shape of the requests to `path`. It is empty if they have no list.
pub(super) fn of_request(path: &str) -> &'static Shape {
    SHAPES.get(path).map_or(&[], |shape| shape)
}

fn add_messages<'a>(all: &mut Messages<'a>, scope: &str, messages: &'a [DescriptorProto]) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        add_messages(all, &name, &message.nested_type);
        all.insert(name, message);
    }
}

/// Returns an empty shape for a type that is no message. No request contains its own type.
fn shape_of(messages: &Messages, type_name: &str) -> Box<Shape> {
    let Some(message) = messages.get(type_name) else {
        return Box::default();
    };

    let fields = message.field.iter().map(|field| Field {
        number: field.number() as u64,
        list: (field.label() == Label::Repeated).then(|| list_of(message, field)),
        shape: shape_of(messages, field.type_name()),
    });
    let has_list = |field: &Field| field.list.is_some() || !field.shape.is_empty();
    fields.filter(has_list).collect()
}

fn list_of(message: &DescriptorProto, field: &FieldDescriptorProto) -> List {
    let name = format!("{}.{}", message.name(), field.name());
    let own = LIMITS.iter().find(|(list, _)| *list == name);
    let limit = own.map_or(OTHER_MAX, |(_, limit)| *limit);

    let packed_bytes = match field.r#type() {
        Type::Message | Type::Group | Type::String | Type::Bytes => None,
        Type::Fixed64 | Type::Sfixed64 | Type::Double => Some(8),
        Type::Fixed32 | Type::Sfixed32 | Type::Float => Some(4),
        _ => Some(1),
    };
    List {
        name,
        limit,
        packed_bytes,
    }
}
