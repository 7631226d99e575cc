//! Converts L2Advertisements into the announcers of their pools.

use anyhow::Result;
use fairlead_api::address_pool::Announcer;
use serde_json::Value;

use super::selectors;
use crate::commands::import::{
    fields::Fields,
    objects::{of_kind, text},
    selector::{Selector, plain},
};

struct Advertisement {
    pool_names: Vec<String>,
    pool_selectors: Vec<Selector>,
    announcers: Vec<Announcer>,
}

impl Advertisement {
    fn read(spec: &mut Fields) -> Result<Self> {
        let interfaces: Vec<String> = spec.take("interfaces")?;
        let nodes = selectors::read(spec, "nodeSelectors")?.into_iter();
        let announcers = nodes.map(|node_selector| Announcer {
            node_selector,
            interfaces: interfaces.clone(),
        });
        Ok(Self {
            announcers: announcers.collect(),
            pool_names: spec.take("ipAddressPools")?,
            pool_selectors: spec.each("ipAddressPoolSelectors", |it| Selector::read(it, plain))?,
        })
    }

    fn is_for(&self, pool: &Value) -> bool {
        let (name, labels) = (text(&pool["metadata"]["name"]), &pool["metadata"]["labels"]);
        let mut selectors = self.pool_selectors.iter();
        (self.pool_names.is_empty() && self.pool_selectors.is_empty())
            || self.pool_names.iter().any(|it| it == name)
            || selectors.any(|it| it.matches(labels, &Value::Null))
    }
}

/// The announcers of an IPAddressPool, from all its advertisements. [`check`] reports those that cannot be read.
pub(super) fn announcers(pool: &Value, all: &[Value]) -> Vec<Announcer> {
    let read = |it: &Value| Advertisement::read(&mut Fields::new("spec", &it["spec"])).ok();
    let own = of_kind(all, "L2Advertisement").filter_map(read);
    let own = own.filter(|it| it.is_for(pool));
    let announcers = Vec::from_iter(own.flat_map(|it| it.announcers));
    if announcers.contains(&Announcer::default()) {
        return Vec::new();
    }
    announcers
}

/// Names the losses of an advertisement, which becomes no object of its own.
pub(super) fn check(spec: &mut Fields, all: &[Value]) -> Result<()> {
    const REMEDY: &str = "is not carried over: add its IPAddressPools to the input";
    let advertisement = Advertisement::read(spec)?;
    if !of_kind(all, "IPAddressPool").any(|pool| advertisement.is_for(pool)) {
        let announcers = &advertisement.announcers;
        if announcers.iter().any(|it| it.node_selector.is_some()) {
            spec.warn("nodeSelectors", REMEDY);
        }
        if announcers.iter().any(|it| !it.interfaces.is_empty()) {
            spec.warn("interfaces", REMEDY);
        }
    }
    Ok(())
}
