//! Tells which parts of an Ingress or an IngressRoute would not be served. The compiler is the one whose routes the proxies get.

use fairlead_api::{
    ingress::{self, route},
    proxy_settings::CONTROLLER,
};
use fairlead_objects::DryRun;
use tokio::task::spawn_blocking;

use super::Turns;
use crate::shared::Shared;

pub(super) const KIND: &str = "Ingress";
const ROUTES_WARNINGS_MAX: usize = 40;

static TURNS: Turns = Turns::new();

pub(super) fn is_route(group: &str, kind: &str) -> bool {
    kind == route::KIND && route::GROUPS.contains(&group)
}

/// # Errors
/// Why the write was not checked.
pub(super) async fn warnings(shared: &Shared, write: &DryRun) -> Result<Vec<String>, String> {
    if write.is_deletion {
        return Ok(Vec::new());
    }
    let (write, name) = (write.clone(), write.name());
    shared
        .informer
        .reached(shared.store.snapshot().revision())
        .await;
    let turn = TURNS.take(&name.namespace).await;
    let (mut cache, catalog) = (
        shared.informer.cache(),
        shared.informer.registry().catalog(),
    );
    let compiling = spawn_blocking(move || {
        let _turn = turn;
        write
            .apply_to(&mut cache, &catalog)
            .map_err(|error| error.to_string())?;
        if write.kind == route::KIND {
            let notices = fairlead_ingress::preview_route(&cache, &write.group, &name).into_iter();
            return Ok(notices
                .take(ROUTES_WARNINGS_MAX)
                .map(|notice| notice.message)
                .collect());
        }
        // Admission has warned of all that the object shows by itself.
        let told = ingress::warnings(&name.namespace, &write.object, |_| {
            Some(CONTROLLER.to_owned())
        });
        let notices = fairlead_ingress::preview(&cache, &name).into_iter();
        let messages = notices.map(|notice| notice.message);
        Ok(messages.filter(|message| !told.contains(message)).collect())
    });
    compiling.await.map_err(|error| error.to_string())?
}
