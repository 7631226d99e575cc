//! Identifies the calling node by its client certificate.

use std::sync::Arc;

use fairlead_credentials::{Caller, Error, Holder, nodes};
use fairlead_store::Store;
use tonic::{Request, Status};

/// The node's name, and its certificate.
///
/// # Errors
/// `UNAUTHENTICATED` without a certificate that counts, and `PERMISSION_DENIED` if it is not a node's.
pub(crate) fn node<T>(
    request: &Request<T>,
    store: &Store,
) -> Result<(String, Arc<Holder>), Status> {
    let holder = match request.extensions().get::<Caller>() {
        Some(Caller::Known(holder)) => holder,
        Some(Caller::Stranger) => {
            return Err(Status::unauthenticated(
                "the node's certificate has expired, or its authority was retired: run `fairlead-agent rejoin`, with \
                 a token from `fairlead-control token create --node NAME`",
            ));
        }
        Some(Caller::Anonymous) | None => {
            return Err(Status::unauthenticated("a client certificate is required"));
        }
    };
    let user = &holder.identity.user;
    let name = holder.node();
    let name = name.ok_or_else(|| Status::permission_denied(format!("{user:?} is not a node")))?;
    nodes::check(&store.snapshot(), name, &holder.certificate).map_err(refusal)?;
    Ok((name.to_owned(), Arc::clone(holder)))
}

pub(crate) fn refusal(error: Error) -> Status {
    match error {
        Error::Deleted(_) | Error::Replaced(_) => Status::unauthenticated(error.to_string()),
        other => Status::unavailable(other.to_string()),
    }
}
