//! Starts containers, and keeps the back-off of those that cannot start yet.

use std::time::Duration;

use fairlead_podspec::container;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::Context;
use super::creation::Creation;
use super::images::Pulls;
use super::waits::{StartFailure, Waits};
use crate::pod::{Wait, WaitReason, next_backoff_s};
use crate::report::{MESSAGE_BYTES_MAX, shorten};

/// The containers that wait for an image, an object or a device.
#[derive(Default)]
pub(super) struct Starts {
    pub(super) waits: Waits,
    pulls: Pulls,
}

impl Starts {
    /// Starts the next run of a container and returns its id, or records why the container waits.
    pub(super) async fn start(
        &mut self,
        creation: &Creation<'_>,
        name: &str,
        attempt: u32,
        backoff_s: u32,
    ) -> Option<String> {
        let Creation { cx, desired, .. } = *creation;
        let container = container(&desired.pod, name)?;
        let created = match self
            .pulls
            .images_of(cx, &mut self.waits, desired, &container)
            .await
            .transpose()?
        {
            Ok(image) => {
                let record = creation.record(&container, &image, attempt, backoff_s);
                creation
                    .create(&container, &image, &record)
                    .await
                    .map(|()| record.id)
            }
            Err(failure) => Err(failure),
        };
        match created {
            Ok(id) => {
                cx.events
                    .of(name)
                    .normal("Created", format!("Container created: {name}"))
                    .await;
                self.waits.remove(name);
                Some(id)
            }
            Err(failure) => {
                self.back_off(cx, name, failure).await;
                None
            }
        }
    }

    /// Changes whenever one of the pod's pulls has ended.
    pub(super) fn pulled(&self) -> watch::Receiver<()> {
        self.pulls.changes()
    }

    /// Lets the containers that wait for an image look again.
    pub(super) fn retry_images(&mut self) {
        self.pulls.retry(&mut self.waits);
    }

    /// Ends the back-off of the containers that wait for a matching reason.
    pub(super) fn retry(&mut self, matches: impl Fn(WaitReason) -> bool) {
        let now = Timestamp::now();
        for wait in self.waits.values_mut().filter(|wait| matches(wait.reason)) {
            wait.retry_at = now;
        }
    }

    /// When the status of a waiting container changes by itself: a pull error becomes a back-off after 1 s.
    pub(super) fn status_changes_at(&self) -> Option<Timestamp> {
        let times = self
            .waits
            .values()
            .map(|wait| wait.failed_at + Duration::from_secs(1));
        times.filter(|at| *at > Timestamp::now()).min()
    }

    async fn back_off(&mut self, cx: &Context, name: &str, failure: StartFailure) {
        let StartFailure {
            reason,
            mut message,
        } = failure;
        shorten(&mut message, MESSAGE_BYTES_MAX);
        let now = Timestamp::now();
        let before = self.waits.get(name).filter(|wait| wait.reason == reason);
        let delay_s = next_backoff_s(before.map_or(0, |wait| wait.delay_s));
        let failed_at = before.map_or(now, |wait| wait.failed_at);
        if before.is_none_or(|wait| wait.message != message) {
            cx.events
                .of(name)
                .warning("Failed", format!("Error: {message}"))
                .await;
        }
        let wait = Wait {
            reason,
            message,
            failed_at,
            retry_at: now + SignedDuration::from_secs(delay_s.into()),
            delay_s,
        };
        self.waits.insert(name.to_owned(), wait);
    }
}
