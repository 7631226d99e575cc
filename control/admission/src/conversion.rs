//! Calls conversion webhooks.

use std::time::Duration;

use fairlead_api::{conversion::Conversion, status::Status};
use fairlead_outbound::{Outbound, Target};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Completes a conversion. It calls the kind's webhook once if any object needs it.
///
/// # Errors
/// 500 if the webhook cannot be reached, refuses, or sends an invalid reply.
pub async fn convert(
    outbound: &Outbound,
    mut conversion: Conversion<'_>,
) -> Result<Vec<Value>, Status> {
    let uid = uuid::Uuid::new_v4().to_string();
    if let Some((config, review)) = conversion.request(&uid) {
        let target =
            Target::from_client_config(config).map_err(|error| conversion.failure(error))?;
        // The call's future is large, and every handler's future would otherwise hold space for it.
        let call = Box::pin(outbound.post_json(&target, review.to_string().into(), TIMEOUT));
        let reply = call.await.map_err(|error| conversion.failure(error))?;
        conversion.accept(&uid, &reply)?;
    }
    conversion.finish()
}
