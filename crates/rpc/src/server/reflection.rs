//! The reflection service, in both versions: common tools still use the older one.

use std::sync::LazyLock;

use tonic_reflection::server::{Builder, Error as DescriptorError};

use super::routes::Routes;
use crate::{Error, pb};

/// Adds the services, whose types have no name.
type AddServices = Box<dyn Fn(&mut Routes) + Send + Sync>;

/// The servers of a process share the descriptors, since decoding them is a large part of a start.
static SERVICES: LazyLock<Result<AddServices, DescriptorError>> = LazyLock::new(|| {
    let builder = || {
        Builder::configure()
            .register_encoded_file_descriptor_set(pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let current = builder().build_v1()?;
    let older = builder().build_v1alpha()?;

    Ok(Box::new(move |routes| {
        routes
            .add_service(current.clone())
            .add_service(older.clone());
    }))
});

pub(super) fn add_to(routes: &mut Routes) -> Result<(), Error> {
    let add = SERVICES.as_ref().map_err(|error| Error::Serve {
        reason: error.to_string(),
    })?;
    add(routes);
    Ok(())
}
