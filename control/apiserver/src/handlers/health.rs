//! `/healthz`, `/livez` and `/readyz`, each with its single checks.

use std::time::Duration;

use fairlead_api::status::Status;
use http::StatusCode;
use tokio::time::timeout;

use crate::{
    api::Api,
    query::Query,
    response::{self, Response},
};

/// How long a ready member may take to confirm that it can serve a fresh read.
const READY_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// The server answers.
    Ping,
    /// The store has a leader, and this member can read what it has committed.
    Store,
    /// The server is not stopping.
    Shutdown,
}

const ALL: [Check; 3] = [Check::Ping, Check::Store, Check::Shutdown];

/// Answers for `healthz`, `livez` or `readyz`, or for the one check named `single`.
pub(crate) async fn respond(
    api: &Api,
    query: &Query,
    endpoint: &str,
    single: Option<&str>,
) -> Result<Response, Status> {
    let failed = |text: String| response::text(StatusCode::INTERNAL_SERVER_ERROR, text);
    if let Some(name) = single {
        let check = Check::named(name).ok_or_else(Status::unknown_path)?;
        return Ok(match check.run(api).await {
            Ok(()) => response::text(StatusCode::OK, "ok"),
            Err(why) => failed(format!("internal server error: {why}\n")),
        });
    }
    let excluded: Vec<_> = query
        .all("exclude")
        .flat_map(|names| names.split(','))
        .collect();
    let (mut report, mut has_failed) = (String::new(), false);
    for check in checks(endpoint) {
        let name = check.name();
        report += &if excluded
            .iter()
            .any(|given| Check::named(given) == Some(*check))
        {
            format!("[+]{name} excluded: ok\n")
        } else if let Err(why) = check.run(api).await {
            has_failed = true;
            format!("[-]{name} failed: {why}\n")
        } else {
            format!("[+]{name} ok\n")
        };
    }
    let is_known =
        |given: &&&str| Check::named(given).is_some_and(|it| checks(endpoint).contains(&it));
    let unknown = excluded.iter().filter(|given| !is_known(given));
    let unknown: Vec<_> = unknown.map(|given| format!("{given:?}")).collect();
    if !unknown.is_empty() {
        let unknown = unknown.join(",");
        report +=
            &format!("warn: some health checks cannot be excluded: no matches for {unknown}\n");
    }
    Ok(match (has_failed, query.has("verbose")) {
        (true, _) => failed(format!("{report}{endpoint} check failed\n")),
        (false, true) => {
            response::text(StatusCode::OK, format!("{report}{endpoint} check passed\n"))
        }
        (false, false) => response::text(StatusCode::OK, "ok"),
    })
}

/// The paths of the single checks.
pub(super) fn paths() -> impl Iterator<Item = String> {
    ["healthz", "livez", "readyz"]
        .into_iter()
        .flat_map(|endpoint| {
            let path = move |check: &Check| format!("/{endpoint}/{}", check.name());
            checks(endpoint).iter().map(path)
        })
}

/// A member without a leader is alive: a restart would not help it.
fn checks(endpoint: &str) -> &'static [Check] {
    if endpoint == "readyz" {
        &ALL
    } else {
        &[Check::Ping]
    }
}

impl Check {
    /// Monitors that were made for Kubernetes know the store as `etcd`.
    fn named(name: &str) -> Option<Self> {
        let name = if name == "etcd" { "store" } else { name };
        ALL.into_iter().find(|check| check.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ping => "ping",
            Self::Store => "store",
            Self::Shutdown => "shutdown",
        }
    }

    async fn run(self, api: &Api) -> Result<(), String> {
        match self {
            Self::Store => match timeout(READY_WAIT, api.latest()).await {
                Ok(read) => read.map(drop).map_err(|status| status.message),
                Err(_elapsed) => Err("the store did not respond in time".to_owned()),
            },
            Self::Shutdown if api.store.is_retiring() || api.stopping.is_cancelled() => {
                Err("the process is stopping".to_owned())
            }
            Self::Ping | Self::Shutdown => Ok(()),
        }
    }
}
