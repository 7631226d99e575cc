//! Fairlead beside Kubernetes: the same requests from the same client, with a service account's token and RBAC.
//!
//! The speed of a shared machine drifts. Both clusters therefore run at the same time, and take turns.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use bench_api::{Call, Connection, Control, Kubernetes, Login, Programs};
use clap::Args;
use serde::Serialize;
use serde_json::json;
use testbed::Workspace;
use testbed::table::{Table, grouped};

use crate::requests::{Pace, Rate, Servers, Verb, median};
use crate::setting::{CLIENTS, LIMITED, MAPS, fill};

/// Kubernetes learns of roles and quotas by watches, and offers no way to wait for that.
const SETTLING: Duration = Duration::from_secs(1);
const VERBS: [Verb; 4] = [Verb::Get, Verb::Update, Verb::Create, Verb::Quota];

#[derive(Args)]
#[group(skip)]
pub(crate) struct Options {
    /// The sizes of the clusters that are compared.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = clap::value_parser!(u8).range(1..=5))]
    members: Vec<u8>,
    /// The folder with kube-apiserver and etcd, instead of target/tools/bin. Without them, only Fairlead is measured.
    #[arg(long, value_name = "FOLDER")]
    kubernetes: Option<PathBuf>,
}

#[derive(Serialize)]
pub(crate) struct Comparison {
    /// The versions of its programs.
    peer: Option<String>,
    rows: Vec<Row>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    members: u8,
    verb: Verb,
    /// `/livez` of the same members, without a token.
    floor: Rate,
    peer: Option<Rate>,
    ours: Rate,
    ours_to_peer: Option<f64>,
    ours_to_floor: f64,
}

pub(crate) fn measure(options: &Options, chosen: &[Verb], pace: Pace) -> Result<Comparison> {
    let folder = match &options.kubernetes {
        Some(folder) => folder.clone(),
        None => Workspace::locate()?.tools(),
    };
    let programs = Programs::find(&folder);
    if programs.is_none() {
        let folder = folder.display();
        eprintln!("{folder} lacks kube-apiserver or etcd, so only Fairlead is measured");
    }
    let verbs = Verb::among(&VERBS, chosen);
    let mut rows = Vec::new();
    for &members in options.members.iter().filter(|_| !verbs.is_empty()) {
        rows.extend(compare(programs.as_ref(), members, &verbs, pace)?);
    }
    let peer = programs.as_ref().map(Programs::versions).transpose()?;
    Ok(Comparison { peer, rows })
}

fn compare(
    programs: Option<&Programs>,
    members: u8,
    verbs: &[Verb],
    pace: Pace,
) -> Result<Vec<Row>> {
    let mut control = Control::start(&[])?;
    for _ in 1..members {
        control.grow()?;
    }
    let start = |programs| Kubernetes::start(programs, &control, members.into());
    let kubernetes = programs.map(start).transpose()?;
    let floor = Servers {
        host: control.host(),
        logins: Vec::from_iter((0..members.into()).map(|member| control.login_at(member))),
        process_ids: control.process_ids(),
        may_conflict: false,
    };
    let with_token = |logins: &[Login], process_ids, may_conflict| {
        let token = control.run(async || prepare(&logins[0]).await)?;
        let login = |admin: &Login| Login {
            token: Some(token.clone()),
            ..admin.clone()
        };
        anyhow::Ok(Servers {
            host: control.host(),
            logins: logins.iter().map(login).collect(),
            process_ids,
            may_conflict,
        })
    };
    let ours = with_token(&floor.logins, control.process_ids(), false)?;
    let peer = kubernetes.as_ref();
    let peer = peer.map(|peer| with_token(&peer.logins, peer.process_ids(), true));
    let peer = peer.transpose()?;
    std::thread::sleep(SETTLING);

    let floor = (0..pace.rounds).map(|_| floor.round(Verb::Floor, pace.time));
    let floor = median(floor.collect::<Result<_>>()?, Verb::Floor);
    let mut rows = Vec::new();
    for &verb in verbs {
        eprintln!("measure: {members} members: {}", verb.title());
        let (mut of_ours, mut of_peer) = (Vec::new(), Vec::new());
        for servers in peer.iter().chain([&ours]) {
            // Fills the caches.
            servers.round(verb, pace.time / 4)?;
        }
        for _ in 0..pace.rounds {
            if let Some(peer) = &peer {
                of_peer.push(peer.round(verb, pace.time)?);
            }
            of_ours.push(ours.round(verb, pace.time)?);
        }
        let ours = median(of_ours, verb);
        let peer = peer.is_some().then(|| median(of_peer, verb));
        let ratio = |other: Rate| ours.per_second as f64 / other.per_second as f64;
        rows.push(Row {
            members,
            verb,
            floor,
            peer,
            ours,
            ours_to_peer: peer.map(ratio),
            ours_to_floor: ratio(floor),
        });
    }
    Ok(rows)
}

/// Creates the same objects in either cluster. Returns the token of an account that may use ConfigMaps.
async fn prepare(administrator: &Login) -> Result<String> {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
    let metadata = json!({"name": "bench"});
    let rule = json!({
        "apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "create", "update"],
    });
    let role = json!({"metadata": metadata, "rules": [rule]});
    let binding = json!({
        "metadata": metadata,
        "roleRef": {"kind": "ClusterRole", "name": "bench"},
        "subjects": [{"kind": "ServiceAccount", "name": "bench", "namespace": "default"}],
    });
    let bind = |namespace| {
        let path = format!("{RBAC}/namespaces/{namespace}/rolebindings");
        Call::post(path, binding.clone())
    };
    let quotas = format!("/api/v1/namespaces/{LIMITED}/resourcequotas");
    let hard = json!({"configmaps": "1G"});
    // Kubernetes refuses writes until a controller has counted.
    let counted = json!({"status": {"hard": hard, "used": {"configmaps": "0"}}});
    let mut connection = Connection::open(administrator).await?;
    for call in [
        Call::post("/api/v1/namespaces", json!({"metadata": {"name": LIMITED}})),
        Call::post(
            &quotas,
            json!({"metadata": metadata, "spec": {"hard": hard}}),
        ),
        Call::patch(format!("{quotas}/bench/status"), counted),
        Call::post(ACCOUNTS, json!({"metadata": metadata})),
        Call::post(format!("{RBAC}/clusterroles"), role),
        bind("default"),
        bind(LIMITED),
    ] {
        connection.send(call).await?;
    }
    fill(administrator, MAPS, CLIENTS).await?;
    let ask = Call::post(format!("{ACCOUNTS}/bench/token"), json!({"spec": {}}));
    let response = connection.json(ask).await?;
    let token = response["status"]["token"].as_str();
    Ok(token.context("a TokenRequest has a token")?.to_owned())
}

impl Comparison {
    pub(crate) fn table(&self) -> Table {
        let columns = [
            "members",
            "request",
            "floor per s",
            "Kubernetes per s (p99 ms, CPU µs)",
            "Fairlead per s (p99 ms, CPU µs)",
            "to Kubernetes",
            "to the floor",
        ];
        let mut table = Table::new("Requests of 16 clients with a token and RBAC", columns);
        let cell = |rate: Rate| {
            let (per_second, cpu_us) = (grouped(rate.per_second), rate.cpu_us.round() as u64);
            format!("{per_second} ({:.1}, {})", rate.p99_ms, grouped(cpu_us))
        };
        for row in &self.rows {
            let to_peer = row.ours_to_peer.map(|ratio| format!("{ratio:.1} ×"));
            table.add([
                row.members.to_string(),
                row.verb.title().to_owned(),
                grouped(row.floor.per_second),
                row.peer.map(cell).unwrap_or_default(),
                cell(row.ours),
                to_peer.unwrap_or_default(),
                format!("{:.2}", row.ours_to_floor),
            ]);
        }
        table
    }
}
