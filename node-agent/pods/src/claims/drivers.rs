//! The calls to the drivers of claims.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::time::Duration;

use fairlead_api::error_chain;
use fairlead_proto_dra::{Claim, Claims, Preparations, Releases};
use fairlead_volumes::DeviceDriver;
use http::uri::PathAndQuery;
use tokio::sync::watch;
use tonic::client::Grpc;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::held::{ClaimedDevice, PreparedClaim};

/// How long a driver may take, as with kubelet.
const CALL_MAX: Duration = Duration::from_secs(45);
const PROBE_MAX: Duration = Duration::from_secs(5);
const PREPARE: &str = "NodePrepareResources";
const UNPREPARE: &str = "NodeUnprepareResources";

/// The registered drivers, the oldest first. During its rolling update, a driver is there twice.
pub(super) struct Drivers(pub(super) watch::Receiver<Vec<DeviceDriver>>);

/// Why a call has no result.
enum Failure {
    /// The driver has answered with an error.
    Refused(Status),
    Unreachable(String),
}

impl Drivers {
    /// Fails unless all drivers of the claims are registered.
    pub(super) fn require(&self, claims: &[&PreparedClaim]) -> Result<(), String> {
        let mut names = claims.iter().flat_map(|claim| claim.allocated.keys());
        names.try_for_each(|name| self.instances(name).map(drop))
    }

    /// Returns the devices by their claim's uid.
    pub(super) async fn prepare(
        &self,
        claims: &[&PreparedClaim],
    ) -> Result<BTreeMap<String, Vec<ClaimedDevice>>, String> {
        let mut devices: BTreeMap<String, Vec<ClaimedDevice>> = BTreeMap::new();
        for (driver, batch) in batches(claims) {
            let mut response: Preparations = self.call(&driver, PREPARE, &batch).await?;
            for claim in batch.claims {
                let result = response.claims.remove(&claim.uid);
                check(
                    &driver,
                    PREPARE,
                    &claim,
                    result.as_ref().map(|it| it.error.as_str()),
                )?;
                let prepared = result.unwrap_or_default().devices.into_iter();
                let of_claim = devices.entry(claim.uid).or_default();
                of_claim.extend(prepared.map(|device| ClaimedDevice {
                    driver: driver.clone(),
                    pool: device.pool_name,
                    name: device.device_name,
                    cdi_names: device.cdi_device_ids,
                    requests: device.request_names,
                }));
            }
        }
        Ok(devices)
    }

    pub(super) async fn release(&self, claims: &[&PreparedClaim]) -> Result<(), String> {
        for (driver, batch) in batches(claims) {
            let response: Releases = self.call(&driver, UNPREPARE, &batch).await?;
            for claim in &batch.claims {
                let result = response.claims.get(&claim.uid);
                check(
                    &driver,
                    UNPREPARE,
                    claim,
                    result.map(|it| it.error.as_str()),
                )?;
            }
        }
        Ok(())
    }

    /// The newest first.
    fn instances(&self, name: &str) -> Result<Vec<DeviceDriver>, String> {
        let all = self.0.borrow();
        let own = Vec::from_iter(all.iter().rev().filter(|it| it.name == name).cloned());
        if own.is_empty() {
            return Err(format!("DRA driver {name} is not registered"));
        }
        Ok(own)
    }

    /// Asks the newest instance that can be reached. Every call may be repeated.
    async fn call<R: prost::Message + Default + 'static>(
        &self,
        name: &str,
        method: &str,
        claims: &Claims,
    ) -> Result<R, String> {
        let mut why = String::new();
        for instance in self.instances(name)? {
            let version = instance.version;
            let path = format!("/k8s.io.kubelet.pkg.apis.dra.{version}.DRAPlugin/{method}");
            match send(&instance, path, claims.clone(), CALL_MAX).await {
                Ok(response) => return Ok(response),
                Err(Failure::Refused(status)) => {
                    let (code, text) = (status.code(), status.message());
                    return Err(format!(
                        "{method}: rpc error: code = {code:?} desc = {text} (driver {name})"
                    ));
                }
                Err(Failure::Unreachable(cause)) => why = cause,
            }
        }
        Err(format!(
            "{method}: cannot reach the DRA driver {name}: {why}"
        ))
    }
}

/// Whether a process serves the driver's socket. A driver that lacks gRPC's health service says so, which is as good.
pub(super) async fn is_reachable(driver: &DeviceDriver) -> bool {
    let path = "/grpc.health.v1.Health/Check".to_owned();
    let response = send::<()>(driver, path, Claims::default(), PROBE_MAX).await;
    !matches!(response, Err(Failure::Unreachable(_)))
}

async fn send<R: prost::Message + Default + 'static>(
    driver: &DeviceDriver,
    path: String,
    claims: Claims,
    wait_max: Duration,
) -> Result<R, Failure> {
    let path = PathAndQuery::try_from(path).expect("its parts are constants");
    let (mut client, mut request) = (Grpc::new(driver.channel.clone()), Request::new(claims));
    request.set_timeout(wait_max);
    let sent = async {
        let ready = client.ready().await;
        ready.map_err(|error| Failure::Unreachable(error_chain(&error)))?;
        let codec = ProstCodec::<Claims, R>::default();
        match client.unary(request, path, codec).await {
            Ok(response) => Ok(response.into_inner()),
            // A status from the other side has no source.
            Err(status) if status.source().is_none() => Err(Failure::Refused(status)),
            Err(status) => Err(Failure::Unreachable(status.message().to_owned())),
        }
    };
    let late = || Failure::Unreachable(format!("no answer within {} s", wait_max.as_secs()));
    let response = tokio::time::timeout(wait_max, sent).await;
    response.unwrap_or_else(|_| Err(late()))
}

/// One request for each driver, by its name.
fn batches(claims: &[&PreparedClaim]) -> BTreeMap<String, Claims> {
    let mut batches: BTreeMap<String, Claims> = BTreeMap::new();
    for claim in claims {
        for driver in claim.allocated.keys() {
            let listed = &mut batches.entry(driver.clone()).or_default().claims;
            if !listed.iter().any(|known| known.uid == claim.uid) {
                listed.push(Claim {
                    namespace: claim.namespace.clone(),
                    uid: claim.uid.clone(),
                    name: claim.name.clone(),
                });
            }
        }
    }
    batches
}

/// `error` is that of the claim's entry in a response, if there is one.
fn check(driver: &str, method: &str, claim: &Claim, error: Option<&str>) -> Result<(), String> {
    let name = &claim.name;
    match error {
        Some("") => Ok(()),
        Some(error) => Err(format!(
            "{method} failed for ResourceClaim {name}: {error} (driver {driver})"
        )),
        None => Err(format!(
            "{method} skipped ResourceClaim {name} (driver {driver})"
        )),
    }
}
