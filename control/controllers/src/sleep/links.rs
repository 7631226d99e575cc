//! Which sleepers of a namespace select which of its workloads.

use std::collections::{HashMap, HashSet};

use fairlead_objects::Cache;
use k8s_openapi::api::core::v1::Service;

use super::{group::sleepers, workload::Workload};

pub(super) struct Links<'a> {
    /// Each with the positions of its workloads.
    services: Vec<(&'a Service, Vec<usize>)>,
    /// Each with the positions of its Services.
    workloads: Vec<(Workload<'a>, Vec<usize>)>,
}

impl<'a> Links<'a> {
    /// Looks up each label once. Comparing each selector with each template could take seconds.
    pub(super) fn of(cache: &'a Cache, namespace: &'a str) -> Self {
        let (mut services, mut sizes) = (Vec::new(), Vec::new());
        let mut demands: HashMap<(&String, &String), Vec<usize>> = HashMap::new();
        for (position, service) in sleepers(cache, namespace).enumerate() {
            let selector = service.spec.as_ref().and_then(|it| it.selector.as_ref());
            for label in selector.into_iter().flatten() {
                demands.entry(label).or_default().push(position);
            }
            sizes.push(selector.map_or(0, |selector| selector.len()));
            services.push((service, Vec::new()));
        }
        let mut workloads = Vec::new();
        for workload in Workload::all(cache, namespace) {
            let (mut unmet, mut selecting) = (sizes.clone(), Vec::new());
            let labels = workload.labels().into_iter().flatten();
            for &position in labels.filter_map(|label| demands.get(&label)).flatten() {
                unmet[position] -= 1;
                if unmet[position] == 0 {
                    selecting.push(position);
                    services[position].1.push(workloads.len());
                }
            }
            workloads.push((workload, selecting));
        }
        Self {
            services,
            workloads,
        }
    }

    /// The sleepers and the workloads that the Service `name` is linked with, at any distance. Both lists are empty
    /// if it is no sleeper.
    pub(super) fn around(&self, name: &str) -> (Vec<&'a Service>, Vec<Workload<'a>>) {
        let mut all = self.services.iter();
        let first = all.position(|(it, _)| it.metadata.name.as_deref() == Some(name));
        let (mut queue, mut seen) = (Vec::from_iter(first), HashSet::new());
        let mut is_queued = Vec::from_iter((0..self.services.len()).map(|it| Some(it) == first));
        let (mut services, mut workloads) = (Vec::new(), Vec::new());
        while let Some(&position) = queue.get(services.len()) {
            let (service, selected) = &self.services[position];
            services.push(*service);
            for &index in selected.iter().filter(|index| seen.insert(**index)) {
                let (workload, selecting) = &self.workloads[index];
                workloads.push(*workload);
                for &other in selecting {
                    if !std::mem::replace(&mut is_queued[other], true) {
                        queue.push(other);
                    }
                }
            }
        }
        (services, workloads)
    }
}
