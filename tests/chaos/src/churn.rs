//! Objects, pods and connections come and go under ever new names. The programs must not grow with them.

mod gauges;
mod load;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use testbed::cluster::{Cluster, Host, Spec, TestCluster};
use testbed::{Progress, Workspace};

use self::gauges::Gauges;
use crate::api::Api;
use crate::members::dial;
use crate::run::{keep_logs, runtime};

/// The time between two measurements.
const PERIOD: Duration = Duration::from_secs(5);

/// # Errors
/// A gauge has grown, a program has ended, or the cluster did not keep up.
pub(crate) fn run(duration: Duration) -> Result<()> {
    let spec = Spec::named("churn").controls(3).nodes(2);
    let mut cluster = TestCluster::up_in(&Workspace::locate()?, spec)?;
    for node in [Host::Node(1), Host::Node(2)] {
        // So few that the kept logs reach their bound in the run's first third.
        cluster.reconfigure(node, "[pods.kept_logs]\nruns = 10\n")?;
    }
    churn(&cluster, duration).or_else(|error| {
        let folder = keep_logs(&cluster)?;
        Err(error.context(format!("the logs are in {}", folder.display())))
    })
}

fn churn(cluster: &Cluster, duration: Duration) -> Result<()> {
    let runtime = runtime()?;
    let connect = || {
        anyhow::Ok(Api {
            wire: dial(cluster)?,
            runtime: runtime.handle().clone(),
            members: cluster.spec().controls.into(),
        })
    };
    let is_over = AtomicBool::new(false);
    // Repeats `step` until the time is over or any thread has failed.
    let repeat = |period: Duration, step: &mut dyn FnMut(usize) -> Result<()>| {
        let (began, mut count) = (Instant::now(), 0);
        while began.elapsed() < duration && !is_over.load(Relaxed) {
            let next = Instant::now() + period;
            step(count).inspect_err(|_| is_over.store(true, Relaxed))?;
            count += 1;
            thread::sleep(next.saturating_duration_since(Instant::now()));
        }
        anyhow::Ok(count)
    };
    let (api, progress, mut gauges) = (connect()?, Progress::start(), Gauges::default());
    let (objects, applications) = thread::scope(|scope| {
        let objects = scope.spawn(|| repeat(load::OBJECT_PERIOD, &mut |n| load::object(&api, n)));
        let applications = scope.spawn(|| {
            repeat(load::APPLICATION_PERIOD, &mut |number| {
                load::application(&connect()?, number)
            })
        });
        let measured = repeat(PERIOD, &mut |count| {
            cluster.check_processes()?;
            gauges.measure(cluster)?;
            if count % 12 == 0 {
                progress.state(format!("MiB of memory: {}", gauges.memory()));
            }
            Ok(())
        });
        let [objects, applications] = [objects, applications].map(|t| t.join().expect("no panic"));
        measured?;
        anyhow::Ok((
            objects.context("objects")?,
            applications.context("applications")?,
        ))
    })?;
    let (table, grown) = gauges.judge();
    let minutes = duration.as_secs() / 60;
    println!(
        "{table}minutes={minutes} objects={objects} applications={applications} grown={}",
        grown.len()
    );
    ensure!(grown.is_empty(), "not flat: {}", grown.join(", "));
    Ok(())
}
