//! A list that is too long is refused before it is decoded, in each request of the descriptors.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use dynamokv_rpc::pb::store_client::StoreClient;
use dynamokv_rpc::{BoxFuture, ServerConfig, failure_in, pb};
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Full};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::Channel;

use crate::fakes::{FakeKv, FakePeer, serving};
use crate::running::{Running, in_time};

/// Beyond each limit, and few enough for the smallest limit of a message's size.
const ELEMENTS: usize = 300_000;

/// A list that a request can have.
struct List {
    /// As `Message.field`.
    name: String,
    /// The numbers of the fields that contain it, from the outermost.
    within: Vec<u32>,
    field: FieldDescriptorProto,
}

impl List {
    /// Returns a request for each encoding of [`ELEMENTS`] empty elements.
    fn requests(&self) -> Vec<Vec<u8>> {
        let number = self.field.number() as u32;
        let (kind, element) = match self.field.r#type() {
            Type::Message | Type::String | Type::Bytes => (WireType::LengthDelimited, &[0][..]),
            Type::Fixed64 | Type::Sfixed64 | Type::Double => (WireType::SixtyFourBit, &[0; 8][..]),
            Type::Fixed32 | Type::Sfixed32 | Type::Float => (WireType::ThirtyTwoBit, &[0; 4][..]),
            _ => (WireType::Varint, &[0][..]),
        };

        let mut one = Vec::new();
        encode_key(number, kind, &mut one);
        one.extend(element);
        let mut lists = vec![one.repeat(ELEMENTS)];
        if kind != WireType::LengthDelimited {
            lists.push(wrapped(element.repeat(ELEMENTS), &number));
        }

        let request = |list| self.within.iter().rfold(list, wrapped);
        lists.into_iter().map(request).collect()
    }
}

fn wrapped(content: Vec<u8>, number: &u32) -> Vec<u8> {
    let mut field = Vec::new();
    encode_key(*number, WireType::LengthDelimited, &mut field);
    encode_varint(content.len() as u64, &mut field);
    field.extend_from_slice(&content);
    field
}

/// The descriptors of all that a server can serve.
fn files() -> Vec<FileDescriptorProto> {
    let sets = [
        pb::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let files = |set: &[u8]| FileDescriptorSet::decode(set).unwrap().file;
    sets.into_iter().flat_map(files).collect()
}

fn message_named<'a>(files: &'a [FileDescriptorProto], name: &str) -> &'a DescriptorProto {
    let (scope, name) = name.rsplit_once('.').unwrap();
    let of_package = files.iter().filter(|file| file.package() == &scope[1..]);
    let mut messages = of_package.flat_map(|file| &file.message_type);
    let is_named = |message: &&DescriptorProto| message.name() == name;
    let nested = || {
        message_named(files, scope)
            .nested_type
            .iter()
            .find(is_named)
    };
    messages.find(is_named).or_else(nested).unwrap()
}

fn lists_in(files: &[FileDescriptorProto], message: &str, within: &[u32]) -> Vec<List> {
    let message = message_named(files, message);
    let mut lists = Vec::new();
    for field in &message.field {
        if field.label() == Label::Repeated {
            lists.push(List {
                name: format!("{}.{}", message.name(), field.name()),
                within: within.to_vec(),
                field: field.clone(),
            });
        }
        if field.r#type() == Type::Message {
            let within = [within, &[field.number() as u32]].concat();
            lists.extend(lists_in(files, field.type_name(), &within));
        }
    }
    lists
}

/// Returns the limits with which comments of fields begin, by `Message.field`.
fn stated_limits(files: &[FileDescriptorProto]) -> BTreeMap<String, u64> {
    let mut limits = BTreeMap::new();
    for file in files {
        for location in file.source_code_info.iter().flat_map(|info| &info.location) {
            let comment = location.leading_comments().trim_start();
            let stated = comment.strip_prefix("At most ");
            if let [4, message, 2, field] = location.path[..]
                && let Some(stated) = stated.or(comment.strip_prefix("1 to "))
                && let Some(number) = stated.split([' ', '.']).next()
                && let Ok(limit) = number.replace(',', "").parse()
            {
                let message = &file.message_type[message as usize];
                let field = &message.field[field as usize];
                limits.insert(format!("{}.{}", message.name(), field.name()), limit);
            }
        }
    }
    limits
}

/// Sends an encoded message, and returns the status of the call.
async fn call(channel: &mut Channel, path: &str, message: &[u8]) -> Status {
    let mut framed = vec![0];
    framed.put_u32(message.len() as u32);
    framed.extend_from_slice(message);
    let request = http::Request::post(path).header("content-type", "application/grpc");
    let request = request.body(Body::new(Full::new(Bytes::from(framed))));

    poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    let (head, body) = channel.call(request.unwrap()).await.unwrap().into_parts();
    if let Some(status) = Status::from_header_map(&head.headers) {
        return status;
    }
    Status::from_header_map(body.collect().await.unwrap().trailers().unwrap()).unwrap()
}

/// Declares services of operators that only read their requests, as tonic does first.
macro_rules! reading {
    ($($service:ident = $module:ident;)+) => {$(
        #[derive(Clone)]
        struct $service;

        impl NamedService for $service {
            const NAME: &str = pb::$module::SERVICE_NAME;
        }

        impl Service<http::Request<Body>> for $service {
            type Response = http::Response<Body>;
            type Error = !;
            type Future = BoxFuture<'static, Result<Self::Response, !>>;

            fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
                Poll::Ready(Ok(()))
            }

            fn call(&mut self, request: http::Request<Body>) -> Self::Future {
                let read = request.into_body().collect();
                Box::pin(async { Ok(read.await.err().unwrap_or(Status::ok("read")).into_http()) })
            }
        }
    )+};
}

reading! {
    Admin = admin_server;
    Control = control_server;
    Keyspaces = keyspaces_server;
    Records = records_server;
    Backups = backups_server;
    Recovery = recovery_server;
}

/// Serves each service whose requests have lists.
async fn server() -> Running {
    let builder = serving(ServerConfig::default(), Arc::new(FakeKv::default()))
        .peer(Arc::new(FakePeer::default()))
        .add_service(Admin)
        .add_service(Control)
        .add_service(Keyspaces)
        .add_service(Records)
        .add_service(Backups)
        .add_service(Recovery);
    Running::start(builder).await
}

#[tokio::test]
async fn each_list_of_each_request_is_refused_with_its_name_and_limit() {
    let files = files();
    let stated = stated_limits(&files);
    assert_eq!(stated["CrdtNames.names"], 1_000);

    let mut methods = BTreeMap::new();
    for file in &files {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                methods.insert(path, lists_in(&files, method.input_type(), &[]));
            }
        }
    }
    assert!(!methods["/dynamokv.v1.Store/Batch"].is_empty());

    let server = server().await;
    let mut channel = server.channel();
    for (path, lists) in methods {
        for list in lists {
            for request in list.requests() {
                let status = in_time(call(&mut channel, &path, &request)).await;
                let case = format!("{} in {path}: {status:?}", list.name);
                let limit = failure_in(&status).and_then(|failure| failure.limit);
                let limit = limit.expect(&case);

                assert!(status.message().starts_with(&list.name), "{case}");
                assert!(status.message().contains(&limit.to_string()), "{case}");
                assert_eq!(*stated.get(&list.name).unwrap_or(&limit), limit, "{case}");
            }
        }
    }
}

#[tokio::test]
async fn a_pipeline_answers_the_messages_before_one_that_is_refused() {
    let message = |count| {
        let mut message = pb::Calls::default();
        message.calls.resize(count, pb::Call::default());
        message
    };
    let messages = stream::iter([message(1), message(20_000)]).chain(stream::pending());

    let server = server().await;
    let mut client = StoreClient::new(server.channel());
    let mut replies = client.pipeline(messages).await.unwrap().into_inner();
    let first = in_time(replies.message()).await.unwrap().unwrap();
    assert_eq!(first.replies.len(), 1);
    let status = in_time(replies.message()).await.unwrap_err();
    assert!(status.message().starts_with("Calls.calls"), "{status:?}");
}
