//! The default StorageClass of a new cluster. From then on it is the user's, who may change or delete it.

use fairlead_api::storage::local;
use fairlead_objects::WriteError;
use k8s_openapi::{api::storage::v1::StorageClass, apimachinery::pkg::apis::meta::v1::ObjectMeta};

use super::existing_is_fine;
use crate::{controller::Context, namespace};

/// The name of k3s' class, so that claims which name it need no change.
const NAME: &str = "local-path";
const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";

/// Creates the class if the cluster is new. It must run before the namespace `default` is created.
pub(super) async fn offer(context: &Context) -> Result<(), WriteError> {
    // Every version has created this namespace, and nobody can delete it.
    let snapshot = context.writer.store().snapshot();
    if snapshot.get(&namespace::key("default")).is_some() {
        return Ok(());
    }
    let class = StorageClass {
        metadata: ObjectMeta {
            name: Some(NAME.to_owned()),
            annotations: Some([(IS_DEFAULT.to_owned(), "true".to_owned())].into()),
            ..ObjectMeta::default()
        },
        provisioner: local::DRIVER.to_owned(),
        volume_binding_mode: Some("WaitForFirstConsumer".to_owned()),
        allow_volume_expansion: Some(true),
        ..StorageClass::default()
    };
    existing_is_fine(context.writer.create(class).await)
}
