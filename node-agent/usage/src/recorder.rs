//! Turns consecutive samples into rates, and keeps their history.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fairlead_views::usage::{Page, PageRequest, PodUsage, Rates, Usage};
use fairlead_views::vitals::Throttled;
use jiff::Timestamp;
use serde_json::Value;

use crate::history::{PERIOD, Series};
use crate::machine::{self, CpuTimes};
use crate::{PodSample, Sample, pages, running, summary};

/// Over a shorter time, a container's start would look like its usual load.
const WINDOW_MIN: Duration = Duration::from_secs(5);

/// About 150 periods lie between two samples. This minimum leaves out the short bursts of an idle program.
const THROTTLED_PERIODS_MIN: u64 = 30;

/// Enough for 110 pods with 8 containers each.
const SERIES_PER_NAMESPACE: usize = 2048;

/// Namespace, pod, container and metric. The first three are empty for the node, the third for a pod.
type Key = (String, String, String, &'static str);

/// The past of a node.
#[derive(Debug, Default)]
pub struct Recorder {
    previous: Option<Sample>,
    latest: Usage,
    throttled: Vec<Throttled>,
    history: BTreeMap<Key, Series>,
    cpu_times: Arc<CpuTimes>,
}

impl Recorder {
    /// Takes the sample of every [`PERIOD`].
    pub fn record(&mut self, sample: Sample) {
        let previous = self.previous.take();
        let window = previous
            .as_ref()
            .map(|previous| sample.time.duration_since(previous.time));
        let mut usage = Usage {
            time: sample.time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            window_ms: window.map_or(PERIOD, |it| it.unsigned_abs()).as_millis() as u64,
            ..Usage::default()
        };
        let second = sample.time.as_second();
        self.throttled.clear();
        let mut add = |[namespace, pod, container]: [&str; 3], metric, value: f64| {
            let key = (
                namespace.to_owned(),
                pod.to_owned(),
                container.to_owned(),
                metric,
            );
            self.history
                .entry(key)
                .or_default()
                .add(second, value as f32);
        };
        if let Some(previous) = &previous {
            let before = (previous.time, previous.machine.cpu_ns);
            usage.node = rate(before, (sample.time, sample.machine.cpu_ns)).map(|cpu| Rates {
                cpu_nanocores: cpu as u64,
                memory_bytes: sample.machine.working_set_bytes(),
            });
        }
        let mut series = Vec::from_iter(usage.node.map(|rates| ([""; 3], rates)));
        for pod in &sample.pods {
            let (namespace, name) = (&*pod.location.namespace, &*pod.location.name);
            let before = previous.as_ref().and_then(|previous| {
                let found = previous
                    .pods
                    .iter()
                    .find(|one| one.location.uid == pod.location.uid)?;
                Some((previous.time, found))
            });
            if let Some((then, before)) = before.filter(|_| pod.location.has_network) {
                let traffic = before.traffic_bytes().into_iter().zip(pod.traffic_bytes());
                for (metric, (old, new)) in ["receivedBytesPerSecond", "sentBytesPerSecond"]
                    .into_iter()
                    .zip(traffic)
                {
                    if let Some(rate) = rate((then, old), (sample.time, new)) {
                        add([namespace, name, ""], metric, rate);
                    }
                }
            }
            if let Some((_, before)) = before {
                self.throttled.extend(throttled(pod, before));
            }
            let rates = container_rates(pod, sample.time, before);
            series.extend(
                rates
                    .iter()
                    .map(|(container, rates)| ([namespace, name, *container], *rates)),
            );
            // The sum of some containers would mislead an autoscaler.
            if rates.len() == pod.containers.len() {
                usage.pods.push(PodUsage {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                    containers: rates
                        .iter()
                        .map(|(name, rates)| ((*name).to_owned(), *rates))
                        .collect(),
                });
            }
        }
        for (names, rates) in series {
            add(names, "cpuCores", rates.cpu_nanocores as f64 / 1e9);
            add(names, "memoryBytes", rates.memory_bytes as f64);
        }
        self.trim(second);
        (self.latest, self.previous) = (usage, Some(sample));
    }

    /// Drops the series that have ended, and the stalest of each namespace that has too many.
    fn trim(&mut self, second: i64) {
        self.history.retain(|_, series| !series.has_ended(second));
        let mut all = Vec::from_iter(
            self.history
                .iter()
                .map(|(key, series)| (key, series.age_s(second))),
        );
        let mut excess = Vec::new();
        for own in all.chunk_by_mut(|(one, _), (other, _)| one.0 == other.0) {
            own.sort_by_key(|(_, age_s)| *age_s);
            excess.extend(
                own.iter()
                    .skip(SERIES_PER_NAMESPACE)
                    .map(|&(key, _)| key.clone()),
            );
        }
        for key in excess {
            self.history.remove(&key);
        }
    }

    /// The rates between the last two samples.
    pub fn usage(&self) -> &Usage {
        &self.latest
    }

    /// The containers that reached their CPU limit in at least half of their periods between the last two samples.
    pub fn throttled(&self) -> &[Throttled] {
        &self.throttled
    }

    /// Prepares a page. The returned function renders it from a fresh sample, and may block on file systems.
    /// `data_dir` is on the node's own disk.
    pub fn page(
        &self,
        request: &PageRequest,
        node: &str,
        data_dir: &Path,
    ) -> Box<dyn FnOnce(&Sample) -> String + Send> {
        match request.page {
            Page::Agent => {
                let node = node.to_owned();
                Box::new(move |sample| pages::agent(sample, &node))
            }
            Page::Resource => Box::new(pages::resource),
            Page::Containers => Box::new(pages::containers),
            Page::Machine => {
                let cpu_times = Arc::clone(&self.cpu_times);
                Box::new(move |sample| machine::page(Path::new("/"), sample, &cpu_times))
            }
            Page::RunningPods => Box::new(running::pods),
            Page::Summary => {
                let (usage, node, dir) =
                    (self.latest.clone(), node.to_owned(), data_dir.to_owned());
                Box::new(move |sample| summary::of(sample, &usage, &node, &dir).to_string())
            }
            Page::History => {
                let chosen = self.history(request);
                Box::new(move |_| history_page(&chosen))
            }
        }
    }

    fn history(&self, request: &PageRequest) -> Vec<(Key, Series)> {
        let allows =
            |wanted: &Option<String>, own: &str| wanted.as_ref().is_none_or(|it| it == own);
        let chosen = self.history.iter().filter(|((namespace, pod, ..), _)| {
            allows(&request.namespace, namespace) && allows(&request.pod, pod)
        });
        Vec::from_iter(chosen.map(|(key, series)| (key.clone(), series.clone())))
    }
}

/// Encodes one series at a time, because a [`Value`] takes far more memory than its text.
fn history_page(chosen: &[(Key, Series)]) -> String {
    let series = chosen
        .iter()
        .map(|((namespace, pod, container, metric), series)| {
            let names = [
                ("namespace", &**namespace),
                ("pod", pod),
                ("container", container),
                ("metric", metric),
            ];
            let names = names.into_iter().filter(|(_, name)| !name.is_empty());
            let members = names
                .map(|(key, name)| (key, name.into()))
                .chain(series.to_json());
            Value::from_iter(members).to_string()
        });
    format!(r#"{{"series":[{}]}}"#, Vec::from_iter(series).join(","))
}

/// A container that `before` lacks is measured from its start.
fn container_rates<'a>(
    pod: &'a PodSample,
    now: Timestamp,
    before: Option<(Timestamp, &PodSample)>,
) -> Vec<(&'a str, Rates)> {
    let rates = pod.containers().filter_map(|(location, counters)| {
        let earlier = before.and_then(|(then, pod)| {
            let (_, counters) = pod.containers().find(|(old, _)| old.id == location.id)?;
            Some((then, counters.cpu_ns))
        });
        let cpu = rate(
            earlier.unwrap_or((location.started, 0)),
            (now, counters.cpu_ns),
        )?;
        let rates = Rates {
            cpu_nanocores: cpu as u64,
            memory_bytes: counters.working_set_bytes,
        };
        Some((&*location.name, rates))
    });
    rates.collect()
}

fn throttled<'a>(pod: &'a PodSample, before: &'a PodSample) -> impl Iterator<Item = Throttled> {
    pod.containers().filter_map(move |(location, now)| {
        let (_, then) = before.containers().find(|(old, _)| old.id == location.id)?;
        let count = now.throttled_periods.checked_sub(then.throttled_periods)?;
        let percent = (count * 100).checked_div(now.periods.checked_sub(then.periods)?)?;
        (count >= THROTTLED_PERIODS_MIN && percent >= 50).then(|| Throttled {
            namespace: pod.location.namespace.clone(),
            pod: pod.location.name.clone(),
            container: location.name.clone(),
            percent: percent.min(100) as u8,
        })
    })
}

/// The growth of a counter in a second.
fn rate((then, old): (Timestamp, u64), (now, new): (Timestamp, u64)) -> Option<f64> {
    let seconds = now.duration_since(then).as_secs_f64();
    let growth = new.checked_sub(old)?;
    (seconds >= WINDOW_MIN.as_secs_f64()).then(|| growth as f64 / seconds)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{ContainerLocation, Counters};

    /// The pod `p` at a second, with containers given by id, start and processor seconds.
    fn sample(second: i64, containers: &[(&str, i64, u64)]) -> Sample {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut pod = PodSample::default();
        let location = Arc::make_mut(&mut pod.location);
        (location.namespace, location.name) = ("n".to_owned(), "p".to_owned());
        for (id, started, cpu_s) in containers {
            location.containers.push(ContainerLocation {
                name: id[..1].to_owned(),
                id: (*id).to_owned(),
                started: at(*started),
                ..ContainerLocation::default()
            });
            pod.containers.push(Counters {
                cpu_ns: cpu_s * 1_000_000_000,
                ..Counters::default()
            });
        }
        Sample {
            time: at(second),
            pods: vec![pod],
            ..Sample::default()
        }
    }

    #[test]
    fn rates_survive_restarts_and_wait_for_young_containers() {
        let mut recorder = Recorder::default();
        for (second, containers, expected_millicores) in [
            (15, vec![("a0", 5, 5)], vec![500]),
            (30, vec![("a0", 5, 8)], vec![200]),
            (45, vec![("a1", 35, 1)], vec![100]),
            (60, vec![("a1", 35, 1), ("b0", 59, 1)], vec![]),
            (75, vec![("a1", 35, 4), ("b0", 59, 16)], vec![200, 1000]),
        ] {
            recorder.record(sample(second, &containers));
            let found = recorder.usage().pods.iter().flat_map(|pod| &pod.containers);
            let found = Vec::from_iter(found.map(|(_, rates)| rates.cpu_nanocores / 1_000_000));
            assert_eq!(found, expected_millicores, "at {second}");
        }
        let request = PageRequest {
            page: Page::History,
            namespace: None,
            pod: Some("p".to_owned()),
        };
        let page = history_page(&recorder.history(&request));
        let page: Value = serde_json::from_str(&page).unwrap();
        let first = &page["series"][0];
        assert_eq!(
            (&first["container"], &first["metric"]),
            (&json!("a"), &json!("cpuCores"))
        );
        let values: Vec<f32> = serde_json::from_value(first["hour"]["values"].clone()).unwrap();
        assert_eq!(values, [0.5, 0.2, 0.1, 0.0, 0.2]);
    }

    #[test]
    fn container_is_throttled_only_if_that_is_both_usual_and_frequent() {
        for (periods, throttled_periods, expected) in
            [(150, 120, vec![80]), (150, 60, vec![]), (10, 10, vec![])]
        {
            let (mut recorder, mut later) = (Recorder::default(), sample(30, &[("a0", 5, 8)]));
            let counters = &mut later.pods[0].containers[0];
            (counters.periods, counters.throttled_periods) = (periods, throttled_periods);
            recorder.record(sample(15, &[("a0", 5, 5)]));
            recorder.record(later);
            assert_eq!(
                Vec::from_iter(recorder.throttled().iter().map(|it| it.percent)),
                expected
            );
        }
    }

    #[test]
    fn namespace_with_too_many_series_loses_its_stalest() {
        let mut recorder = Recorder::default();
        let mut add = |namespace: &str, pod: usize, second: i64| {
            let key = (namespace.to_owned(), pod.to_string(), String::new(), "m");
            recorder.history.entry(key).or_default().add(second, 1.0);
        };
        add("quiet", 0, 15);
        add("busy", 0, 15);
        for pod in 1..=SERIES_PER_NAMESPACE {
            add("busy", pod, 30);
        }
        recorder.record(sample(45, &[]));
        let stale = recorder.history.keys().filter(|key| key.1 == "0");
        assert_eq!(Vec::from_iter(stale.map(|key| key.0.as_str())), ["quiet"]);
    }
}
