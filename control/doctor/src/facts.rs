//! The input of the checks.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use fairlead_access::Policy;
use fairlead_api::doctor::Check;
use fairlead_ingress::Verdicts;
use fairlead_objects::{Cache, ObjectName};
use fairlead_store::{Reply, Snapshot};
use fairlead_views::{
    doctor::Subject,
    status::NodeProgress,
    vitals::{Certificate, DeafPod, Reading},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::{complaints::Complaint, forecasts::Forecast, memo::Memo, recent::Recent};

/// The cluster at one moment, as the leader sees it.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) now: Timestamp,
    pub(crate) objects: Cache,
    /// It has the `managedFields`, which the cache drops.
    pub(crate) snapshot: Snapshot,
    pub(crate) memo: Arc<Memo>,
    pub(crate) members: Vec<MemberFacts>,
    pub(crate) nodes: NodeFacts,
    pub(crate) store_bytes: u64,
    pub(crate) quota_bytes: u64,
    /// The certificates that Ingresses and Gateways name, in the order of their Secrets.
    pub(crate) served: Vec<(Subject, Certificate)>,
    /// What the compiler of Ingresses and Gateways has found.
    pub(crate) verdicts: Verdicts,
    /// Log pipelines and notifiers.
    pub(crate) senders: Vec<Sender>,
    /// The namespaces that have a LimitRange.
    pub(crate) ranged: BTreeSet<String>,
    /// The roles and bindings. They are read only while a member refuses a ServiceAccount.
    pub(crate) policy: Option<Arc<Policy>>,
    pub(crate) recent: Recent,
    pub(crate) complaints: Vec<Arc<Complaint>>,
    /// The members, nodes and claims whose disks will be full soon.
    pub(crate) forecasts: HashMap<Subject, Forecast>,
    /// The TCP ports of pods as their nodes last saw them. A container in its back-off has none to see.
    pub(crate) deaf_pods: HashMap<ObjectName, DeafPod>,
}

pub(crate) struct MemberFacts {
    pub(crate) name: String,
    pub(crate) is_voter: bool,
    pub(crate) reply: Reply,
    /// `None` if the member is silent.
    pub(crate) reading: Option<Reading>,
}

/// The facts that come from the nodes' sessions.
#[derive(Debug, Default)]
pub struct NodeFacts {
    /// How far each node is.
    pub progress: Vec<NodeProgress>,
    /// By the node's name.
    pub readings: BTreeMap<String, Arc<Reading>>,
}

/// An object that delivers to a receiver, and reports failures in its conditions.
pub(crate) struct Sender {
    pub(crate) check: Check,
    pub(crate) subject: Subject,
    pub(crate) conditions: Vec<Condition>,
}

impl MemberFacts {
    pub(crate) fn subject(&self) -> Subject {
        Subject::new("Member", "", &self.name)
    }
}

impl Facts {
    /// The members that have sent their vitals.
    pub(crate) fn member_readings(&self) -> impl Iterator<Item = (Subject, &Reading)> {
        let members = self.members.iter();
        members.filter_map(|member| Some((member.subject(), member.reading.as_ref()?)))
    }

    /// The nodes that have sent their vitals.
    pub(crate) fn node_readings(&self) -> impl Iterator<Item = (Subject, &Reading)> {
        let readings = self.nodes.readings.iter();
        readings.map(|(name, reading)| (Subject::new("Node", "", name), &**reading))
    }
}
