//! The keys of a node's pods and objects.

use bytes::Bytes;

/// Namespace, name, uid.
pub(crate) type PodKey = (String, String, String);

/// The VPC of a pod's Services, and an address of it, as octets.
pub(crate) type PodAddress = (u32, Bytes);

/// Kind, namespace, name.
pub(crate) type ObjectKey = (String, String, String);
