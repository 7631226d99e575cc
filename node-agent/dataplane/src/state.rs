//! The agent's state and its copy of the maps' contents, under one lock. Code that changes a map
//! records the change here.

pub(crate) mod bandwidth;
mod cookies;
mod encryption;
pub(crate) mod flow_growth;
pub(crate) mod history;
mod host_ports;
mod local;
pub(crate) mod pods;
mod policies;
mod probes;
mod progress;
mod sctp;
pub(crate) mod shared;
pub(crate) mod sleep;
pub(crate) mod source_filter;
pub(crate) mod traits;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use fairlead_dataplane_common::source_probe::Tally;
use fairlead_dataplane_common::{CONFIG_REDIRECTS, UplinkEntry};
use fairlead_plan::action::Action;
use fairlead_plan::capacity::TableSizes;
use fairlead_plan::desired::{Changes, Desired, Scope, Surroundings, Touched};
use fairlead_plan::left_out::LeftOut;
use fairlead_plan::local::Local;
use fairlead_plan::local::drains::Drains;
use fairlead_plan::local::host_ports::HostPorts;
use fairlead_plan::local::source_ports::{LocalPorts, SourcePorts};
use fairlead_plan::observed::Observed;
use fairlead_plan::planner::{self, Plan, PlanTime};
use fairlead_plan::policies::{CutOff, Extent};
use fairlead_plan::probing::Proofs;
use fairlead_plan::sweep::Swept;
use fairlead_plan::tables::moving::Seconds;
use fairlead_types::{Generation, NodeName, ServiceId};
use tokio::sync::{Notify, watch};

use self::bandwidth::Limits;
use self::cookies::Acceptors;
use self::flow_growth::FlowGrowth;
use self::history::Departed;
use self::traits::PodTraits;
use crate::Error;
use crate::kernel::sys;
use crate::loader::{Growth, Loaded, local_ports};

/// See the [module](self).
pub(crate) struct State {
    pub(crate) loaded: Loaded,
    pub(crate) observed: Observed,
    /// The last applied state. After a restart it is `None` until the control plane sends one, and
    /// nothing is removed from the maps until then.
    pub(crate) desired: Option<Desired>,
    pub(crate) local: Local,
    /// The last plan's cleanup actions. They run once no program reads the previous state.
    leaving: Option<Vec<Action>>,
    /// Services with recently replaced tables. [`Self::rest`] has yet to check whether any packet
    /// used their previous table.
    changed: BTreeSet<ServiceId>,
    /// The serial number of the most recently replaced state.
    serial: u64,
    /// Whether the next plan must cover everything: at startup, or after a plan failed midway.
    is_unsure: bool,
    /// The objects that did not fit the maps in the last plan. While any remain, each plan covers all objects.
    left_out: LeftOut,
    /// The same for policies.
    policies_left_out: LeftOut,
    /// The origin of [`Self::now`].
    pub(crate) started: Instant,
    drains: Drains,
    /// Signals that time has changed [`Local::drained`].
    pub(crate) drain_ends: watch::Sender<()>,
    /// The counts of the last sweep.
    pub(crate) swept: Swept,
    /// The sweeps' memory of the demand for flow entries. A sweep holds this lock throughout, and takes it
    /// before the state's, so the flow table is never replaced under a sweep.
    pub(crate) flow_growth: Arc<Mutex<FlowGrowth>>,
    /// The policy revision, which advances with each policy plan. It starts at a random value,
    /// because flow entries outlive the agent.
    revision: u32,
    /// The names of pods, by uid.
    pod_names: HashMap<String, (String, String)>,
    /// The traits of pods, by uid.
    pod_traits: HashMap<String, PodTraits>,
    /// The limits on pods' bandwidth.
    pub(crate) limits: Limits,
    /// The pods that have gone since the last drain of flow history, and those of the period before.
    departed: [Departed; 2],
    /// The program for SYN cookies in pods.
    acceptors: Acceptors,
    /// The services that may sleep.
    sleepers: BTreeSet<ServiceId>,
    /// The pods' host ports.
    host_ports: HostPorts,
    /// The pods that can reach only this node, each with the reason.
    cut_off: watch::Sender<BTreeMap<(String, String), CutOff>>,
    /// The uplinks, as they are now.
    uplinks: BTreeMap<u32, UplinkEntry>,
    /// The interfaces without Ethernet that have programs, by index.
    bare: BTreeSet<u32>,
    /// See [`Uplinks::bypasses`](crate::host::uplinks::Uplinks::bypasses).
    bypasses: BTreeMap<u32, String>,
    /// The host's port settings, as last read.
    local_ports: Option<LocalPorts>,
    /// The blocks of ports that those settings leave for tenants.
    port_blocks: Vec<u16>,
    /// The tenants that got none of them in the last plan.
    without_block: Vec<String>,
    /// The probe results: which nodes dr reaches.
    proofs: Proofs,
    /// Generates unpredictable probe nonces, so that only a probe's recipient can reply.
    nonces: RandomState,
    asked: u64,
    /// What the source probes of other nodes have shown, by node id.
    tallies: BTreeMap<u32, Tally>,
    /// The network around the node. The desired state is fitted to it.
    pub(crate) surroundings: Surroundings,
    /// Why this node cannot do its part of the encryption, in a few words.
    pub(crate) encryption_fault: Option<&'static str>,
    /// Notified when backends are removed, since sockets may still be connected to them.
    pub(crate) backends_left: Arc<Notify>,
}

/// The outcome of [`State::apply`].
pub(crate) enum Attempt {
    Applied {
        actions: usize,
    },
    /// The previous state is still in force. Try again after this growth.
    TooSmall(Growth),
}

impl State {
    /// Adopts what the maps hold.
    pub(crate) fn read(loaded: Loaded, mut local: Local) -> Result<Self, Error> {
        let observed = loaded.tables.observe()?;
        local.has_redirects = observed.config.has(CONFIG_REDIRECTS);
        let uplinks = loaded.tables.known_uplinks()?;
        let flow_growth = FlowGrowth::read(&loaded.tables, local.flow_limits)?;
        let mut state = Self {
            loaded,
            observed,
            desired: None,
            local,
            leaving: None,
            changed: BTreeSet::new(),
            serial: 0,
            is_unsure: true,
            left_out: LeftOut::default(),
            policies_left_out: LeftOut::default(),
            started: Instant::now(),
            drains: Drains::default(),
            drain_ends: watch::Sender::new(()),
            swept: Swept::default(),
            flow_growth: Arc::new(Mutex::new(flow_growth)),
            revision: RandomState::new().hash_one(()) as u32,
            pod_names: HashMap::new(),
            pod_traits: HashMap::new(),
            limits: Limits::default(),
            departed: Default::default(),
            acceptors: Acceptors::default(),
            sleepers: BTreeSet::new(),
            host_ports: HostPorts::default(),
            cut_off: watch::Sender::default(),
            uplinks,
            bare: BTreeSet::new(),
            bypasses: BTreeMap::new(),
            local_ports: None,
            port_blocks: SourcePorts::beside(&local_ports()?).blocks(),
            without_block: Vec::new(),
            proofs: Proofs::default(),
            nonces: RandomState::new(),
            asked: 0,
            tallies: BTreeMap::new(),
            surroundings: Surroundings::default(),
            encryption_fault: None,
            backends_left: Arc::default(),
        };
        state.adopt_proofs()?;
        state.adopt_tallies()?;
        Ok(state)
    }

    /// Applies `changes` for the node `own` to the maps, if they are large enough. Entries
    /// that the previous state needs stay until [`Self::settle`].
    pub(crate) fn apply(
        &mut self,
        changes: &Changes,
        own: &NodeName,
        generation: Generation,
    ) -> Result<Attempt, Error> {
        let held = self.observed.generation;
        if generation < held {
            return Err(Error::Older {
                offered: generation,
                held,
            });
        }
        if self.desired.is_none() && !changes.is_whole {
            return Err(Error::Incomplete);
        }
        let before = self.desired.clone().unwrap_or_default();
        let mut sent = before.clone();
        sent.set_own_services(BTreeMap::new());
        sent.set_surroundings(self.surroundings);
        let (mut desired, mut scope) = sent.advance(changes, own).map_err(Error::Invalid)?;
        self.add_own(&mut desired);
        if desired.further_addresses() != before.further_addresses() {
            scope = Scope::Everything;
        } else if let Scope::Services(touched) = &mut scope {
            desired.touch_own_services(&before, touched);
        }
        self.settle()?;
        let now = self.now();
        self.drains.record(&scope, &desired, now);
        let over = self.drains.over(&desired, now);
        // Only unmark backends that no longer count as drained. `progress` finds new ones.
        self.local.drained.retain(|backend| over.contains(backend));
        let has_policies_of = |before: &Desired| {
            before.endpoints.ptr_eq(&desired.endpoints)
                && before.subjects.ptr_eq(&desired.subjects)
                && before.nat_gateways == desired.nat_gateways
        };
        let keeps_policies = !self.is_unsure && has_policies_of(&before);
        let (mut actions, mut has_other_rules) = (0, false);
        if !keeps_policies {
            let extent = if self.is_unsure {
                Extent::Everything
            } else {
                Extent::of(&before, &desired, &self.observed.policies)
            };
            actions += self.enter_policies(&desired, &extent)?.len();
            has_other_rules = extent == Extent::Everything && actions > 0;
        }
        self.follow_cookies(&desired, &scope);
        self.follow_sleepers(&desired, &scope)?;
        self.follow_sctp(&desired, &scope);
        let plan = self.plan(self.now(), &desired, scope, generation, None);
        // Until the plan has run, the policy maps may be ahead of the current state.
        self.is_unsure = true;
        let plan = plan?;
        if let Some(growth) = self
            .loaded
            .growth_before(TableSizes::needed_by(&plan.enter))?
        {
            return Ok(Attempt::TooSmall(growth));
        }
        actions += self.carry_out(plan)?;
        self.desired = Some(desired);
        if self.loaded.served_by().is_some() {
            // The previous state's entries still exist, so the programs find all that they need.
            self.loaded.take_over()?;
        }
        actions += self.retry_left_out(has_other_rules)?;
        Ok(Attempt::Applied { actions })
    }

    /// Plans again while that gains something: a change needs space for old and new entries, and the
    /// old ones go only after it. Returns the number of actions.
    fn retry_left_out(&mut self, mut with_policies: bool) -> Result<usize, Error> {
        let mut total = 0;
        for _ in 0..LeftOut::RETRIES_MAX {
            with_policies &= !self.policies_left_out.is_empty();
            let is_due = with_policies || !self.left_out.is_empty();
            let Some(desired) = self.desired.clone().filter(|_| is_due) else {
                break;
            };
            self.settle()?;
            let mut actions = 0;
            if with_policies {
                actions += self.enter_policies(&desired, &Extent::Everything)?.len();
            }
            if !self.left_out.is_empty() {
                actions += self.enter(&desired, Scope::Everything, self.observed.generation)?;
            }
            if actions == 0 {
                break;
            }
            total += actions;
        }
        Ok(total)
    }

    /// Why parts of the applied state are not in the maps.
    pub(crate) fn rejected(&self) -> Vec<String> {
        let unusable = self.desired.iter().flat_map(Desired::rejected);
        let unusable = unusable.map(str::to_owned).chain(self.left_out.messages());
        let guarded = self
            .desired
            .iter()
            .filter(|_| !self.observed.guards.is_empty());
        let unusable = unusable.chain(guarded.flat_map(Desired::missing_lists));
        let unusable = unusable.chain(self.desired.iter().flat_map(Desired::refused_cookies));
        let desired = self.desired.iter();
        let unusable = unusable.chain(desired.flat_map(|one| self.multipath_backends(one)));
        unusable.chain(self.policies_left_out.messages()).collect()
    }

    /// Seconds since this state was created.
    fn now(&self) -> Seconds {
        Seconds::try_from(self.started.elapsed().as_secs()).unwrap_or(Seconds::MAX)
    }

    /// Rereads the maps, and repairs and logs any difference. Returns the number of repairs.
    pub(crate) fn resync(&mut self) -> Result<usize, Error> {
        let Some(desired) = self.desired.clone() else {
            return Ok(0);
        };
        // Time alone changes the plan. Those changes come first, so that they do not count as repairs.
        let now = self.now();
        self.progress(now, None, usize::MAX)?;
        self.settle()?;
        let before = std::mem::replace(&mut self.observed, self.loaded.tables.observe()?);
        self.observed.remember(&before);
        self.follow_cookies(&desired, &Scope::Everything);
        self.follow_sleepers(&desired, &Scope::Everything)?;
        self.follow_sctp(&desired, &Scope::Everything);
        let mut repairs = self.enter_policies(&desired, &Extent::Everything)?;
        let generation = self.observed.generation;
        let plan = self.plan(now, &desired, Scope::Everything, generation, None)?;
        repairs.extend(counted(&plan).map(Action::kind));
        self.loaded.reserve(TableSizes::needed_by(&plan.enter))?;
        self.carry_out(plan)?;
        let actions = repairs.len();
        if actions > 0 {
            let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
            for kind in repairs {
                *kinds.entry(kind).or_default() += 1;
            }
            tracing::warn!(
                actions,
                ?kinds,
                "the maps did not hold what was written to them"
            );
        }
        Ok(actions)
    }

    /// Waits until no program reads the previous state, then removes its entries.
    pub(crate) fn settle(&mut self) -> Result<(), Error> {
        match self.unsettled() {
            Some(serial) => {
                sys::wait_for_programs();
                self.clear_away(serial)
            }
            None => Ok(()),
        }
    }

    /// The previous state's serial number, if its entries have not been removed yet.
    pub(crate) fn unsettled(&self) -> Option<u64> {
        self.leaving.as_ref().map(|_| self.serial)
    }

    /// Removes the previous state's entries if its serial number is still `named`. The caller must
    /// have waited for running programs after obtaining that number.
    pub(crate) fn clear_away(&mut self, named: u64) -> Result<(), Error> {
        if self.unsettled() != Some(named) {
            return Ok(());
        }
        let removals = self.leaving.take().unwrap_or_default();
        self.execute(&removals)?;
        self.execute(&self.observed.level())
    }

    fn enter(
        &mut self,
        desired: &Desired,
        scope: Scope,
        generation: Generation,
    ) -> Result<usize, Error> {
        self.enter_at(self.now(), desired, scope, generation, None)
    }

    fn enter_at(
        &mut self,
        now: Seconds,
        desired: &Desired,
        scope: Scope,
        generation: Generation,
        swept: Option<&Swept>,
    ) -> Result<usize, Error> {
        let plan = self.plan(now, desired, scope, generation, swept)?;
        self.loaded.reserve(TableSizes::needed_by(&plan.enter))?;
        self.carry_out(plan)
    }

    fn plan(
        &self,
        now: Seconds,
        desired: &Desired,
        scope: Scope,
        generation: Generation,
        swept: Option<&Swept>,
    ) -> Result<Plan, Error> {
        let scope = if self.is_unsure || !self.left_out.is_empty() {
            Scope::Everything
        } else {
            scope
        };
        let unused = match &scope {
            Scope::Services(touched) => self.unused(touched)?,
            Scope::Everything => BTreeSet::new(),
        };
        let plan_time = PlanTime {
            now,
            swept,
            unused: Some(&unused),
        };
        let (local, observed) = (&self.local, &self.observed);
        planner::plan(desired, &scope, local, observed, generation, plan_time).map_err(Error::Full)
    }

    /// Runs a plan for which the maps are large enough. Returns the number of actions.
    fn carry_out(&mut self, plan: Plan) -> Result<usize, Error> {
        self.execute(&plan.enter)?;
        self.is_unsure = false;
        self.changed
            .extend(changed_tables(&plan.enter, &self.observed));
        let count = counted(&plan).count();
        // A retry may reuse the next hops of a replaced route, so it must wait for the programs too.
        let frees_space = count > 0 && !plan.left_out.is_empty();
        self.left_out = plan.left_out;
        if frees_space || !plan.leave.is_empty() || !self.observed.level().is_empty() {
            self.serial += 1;
            self.leaving = Some(plan.leave);
        }
        Ok(count)
    }

    /// Drops the base table of each changed service that no packet has used on this node. Returns
    /// the number of actions.
    ///
    /// A new service's backends usually come up one by one. Without this step, the one-backend
    /// table would remain the base of all later ones.
    ///
    /// Call it only when nothing is [unsettled](Self::unsettled). By then no program uses the
    /// previous table, so the counters include every packet that did.
    pub(crate) fn rest(&mut self) -> Result<usize, Error> {
        let changed = std::mem::take(&mut self.changed);
        let Some(desired) = self.desired.clone().filter(|_| !changed.is_empty()) else {
            return Ok(0);
        };
        let unused = self.unused(&desired.touching(changed))?;
        if unused.is_empty() {
            return Ok(0);
        }
        let scope = Scope::Services(desired.touching(unused));
        let actions = self.enter(&desired, scope, self.observed.generation)?;
        // These tables are stable now and need no further check.
        self.changed.clear();
        Ok(actions)
    }

    /// The services in `touched` that no packet has used on this node. Call it only when nothing is
    /// [unsettled](Self::unsettled).
    fn unused(&self, touched: &Touched) -> Result<BTreeSet<ServiceId>, Error> {
        if self.local.has_partner {
            // The partner's connections may come here at any time.
            return Ok(BTreeSet::new());
        }
        let mut unused = BTreeMap::new();
        let tables = &self.loaded.tables;
        for &id in &touched.services {
            let Some((slot, _)) = self.observed.service(id) else {
                continue;
            };
            let stats = tables.stats_of_service(slot, [])?;
            if (stats.packets, stats.connections) == (0, 0) {
                unused.insert(slot, id);
            }
        }
        for backend in &touched.backends {
            let slot = self.observed.backend_ids.get(&backend.0);
            let owner = slot.and_then(|slot| self.observed.backend_owners.get(slot));
            let (Some(slot), Some(owner)) = (slot, owner) else {
                continue;
            };
            if unused.contains_key(owner) {
                let stats = tables.stats_of_backend(*slot)?;
                if (stats.packets, stats.connections) != (0, 0) {
                    unused.remove(owner);
                }
            }
        }
        Ok(unused.into_values().collect())
    }

    /// Executes the actions in order, and stops at the first failure. Completed actions are
    /// recorded, so the next plan continues from there.
    fn execute(&mut self, actions: &[Action]) -> Result<(), Error> {
        if actions.is_empty() {
            return Ok(());
        }
        let executed = self.loaded.tables.change(|tables| {
            for together in actions.chunk_by(Action::may_be_one) {
                tables.execute(together)?;
                for action in together {
                    self.observed.record(action);
                    if matches!(action, Action::RemoveBackendId { .. }) {
                        self.backends_left.notify_one();
                    }
                }
            }
            Ok(())
        });
        self.is_unsure |= executed.is_err();
        Ok(executed?)
    }
}

/// The actions of `plan`, without those that are only bookkeeping.
fn counted(plan: &Plan) -> impl Iterator<Item = &Action> {
    plan.enter.iter().chain(&plan.leave).filter(|action| {
        !matches!(
            action,
            Action::KeepTable { .. }
                | Action::FreeTable { .. }
                | Action::FreeGuards
                | Action::SetGeneration { .. }
        )
    })
}

/// The services for which `actions` write a new table that keeps history of the previous one.
fn changed_tables(actions: &[Action], observed: &Observed) -> impl Iterator<Item = ServiceId> {
    let active = observed.services(observed.active());
    actions.iter().filter_map(move |action| match action {
        Action::WriteTable {
            service,
            moving: Some(_),
            ..
        } => Some(ServiceId(active.get(*service)?.id)),
        _ => None,
    })
}
