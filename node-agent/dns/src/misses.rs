//! The names that pods keep looking up in vain, for the doctor.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use fairlead_views::vitals::UnknownName;
use hickory_proto::{op::ResponseCode, rr::Name};

use crate::{egress::Client, zone::Zones};

const PER_CLIENT_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 100;
/// One lookup is several questions, and a Service may be created just after its client.
const REPEATED: Duration = Duration::from_secs(10);
/// A client that restarts in a loop asks again within this time.
const LINGER: Duration = Duration::from_secs(330);

/// By the pod's address. The names lack their pods, which only the agent knows.
#[derive(Default)]
pub(crate) struct Misses(Mutex<BTreeMap<IpAddr, Vec<Miss>>>);

struct Miss {
    name: UnknownName,
    first: Instant,
    last: Instant,
}

impl Misses {
    /// Takes a name that does not exist.
    pub(crate) fn note(&self, zones: &Zones, client: Client, asked: &Name) {
        if let Some(name) = unknown(zones, client, asked) {
            self.add(client.address, name, Instant::now());
        }
    }

    /// Takes a name for which the upstream servers have given the error `code`.
    pub(crate) fn note_outside(
        &self,
        zones: &Zones,
        client: Client,
        asked: &Name,
        code: ResponseCode,
    ) {
        if let Some(name) = whole(zones, client, asked) {
            let is_unanswered = code != ResponseCode::NXDomain;
            self.add(
                client.address,
                UnknownName {
                    is_unanswered,
                    ..name
                },
                Instant::now(),
            );
        }
    }

    /// Forgets the old ones, and returns those that were asked for repeatedly.
    pub(crate) fn list(&self, now: Instant) -> Vec<(IpAddr, UnknownName)> {
        let mut listed = Vec::new();
        self.lock().retain(|client, misses| {
            misses.retain(|miss| now.saturating_duration_since(miss.last) <= LINGER);
            let repeated = misses.iter().filter(|it| it.last - it.first >= REPEATED);
            listed.extend(repeated.map(|miss| (*client, miss.name.clone())));
            !misses.is_empty()
        });
        listed
    }

    fn add(&self, client: IpAddr, name: UnknownName, now: Instant) {
        let mut all = self.lock();
        let misses = all.entry(client).or_default();
        let known = misses.iter().position(|miss| miss.name == name);
        let first = known.map_or(now, |index| misses.remove(index).first);
        let last = now;
        misses.insert(0, Miss { name, first, last });
        // Each form has its own slots, because search domains make many outside names.
        let mut counts = [0; 2];
        misses.retain(|miss| {
            let count = &mut counts[usize::from(miss.name.other.is_empty())];
            *count += 1;
            *count <= PER_CLIENT_MAX
        });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Vec<Miss>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `None` for most names, which are outside ones with a search domain appended.
fn unknown(zones: &Zones, client: Client, asked: &Name) -> Option<UnknownName> {
    let domain = &zones.settings.as_ref()?.domain;
    let mut labels = asked.iter();
    let host = match asked.num_labels().checked_sub(domain.num_labels())? {
        // Someone has left out `svc`.
        2 if zones
            .zone(client.vpc)?
            .has_namespace(str::from_utf8(asked.iter().nth(1)?).ok()?) =>
        {
            return whole(zones, client, asked);
        }
        3 => &[][..],
        4 => labels.next().filter(|label| is_numbered(label))?,
        _ => return None,
    };
    let (service, namespace) = (labels.next()?, str::from_utf8(labels.next()?).ok()?);
    if labels.next()? != b"svc" {
        return None;
    }
    if !zones.zone(client.vpc)?.has_namespace(namespace) {
        let is_top_level = namespace.len() == 2 || ["com", "net", "org"].contains(&namespace);
        return (host.is_empty() && !is_top_level).then(|| whole(zones, client, asked))?;
    }
    let text = |label| Some(str::from_utf8(label).ok()?.to_ascii_lowercase());
    Some(UnknownName {
        namespace: zones.client_namespaces.get(&client.address)?.clone(),
        pod: String::new(),
        host: text(host)?,
        service: text(service)?,
        service_namespace: namespace.to_owned(),
        ..UnknownName::default()
    })
}

fn whole(zones: &Zones, client: Client, asked: &Name) -> Option<UnknownName> {
    let other = asked.to_ascii().trim_end_matches('.').to_ascii_lowercase();
    let is_telling =
        other.contains('.') && other.len() <= NAME_BYTES_MAX && !other.ends_with(".arpa");
    let namespace = zones
        .client_namespaces
        .get(&client.address)
        .filter(|_| is_telling)?;
    Some(UnknownName {
        namespace: namespace.clone(),
        other,
        ..UnknownName::default()
    })
}

/// Whether it could be a pod of a StatefulSet.
fn is_numbered(label: &[u8]) -> bool {
    let digits = label.iter().rev().take_while(|it| it.is_ascii_digit());
    let stem = &label[..label.len() - digits.count()];
    stem.ends_with(b"-") && stem.len() < label.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_counts_while_it_is_asked_for_repeatedly() {
        let (misses, start) = (Misses::default(), Instant::now());
        for (seconds, is_asked, count) in [
            (0, true, 0),
            (1, true, 0),
            (60, false, 0),
            (70, true, 1),
            (400, false, 1),
            (401, false, 0),
        ] {
            let now = start + Duration::from_secs(seconds);
            if is_asked {
                misses.add([10, 0, 0, 1].into(), UnknownName::default(), now);
            }
            assert_eq!(misses.list(now).len(), count, "after {seconds} s");
        }
        assert!(misses.lock().is_empty());
    }
}
