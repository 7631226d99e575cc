//! What the node does for a [mover](fairlead_api::volume_backup::mover): it lends its programs, and runs the hooks.

mod commands;

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::Arc;

use fairlead_api::volume_backup::mover::{Hooks, IMAGE, TASK_VARIABLE, Task, is_mover};
use fairlead_backups::{ACCOUNTS, ENTRYPOINT, hook, node_mounts};
use fairlead_files::remove_file_if_any;
use fairlead_images::{Image, ImageConfig};
use fairlead_podspec::BindMount;
use fairlead_runtime::PodState;
use fairlead_shim::protocol::Phase;
use k8s_openapi::api::core::v1::{Container, Pod};
use tokio::net::UnixListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::commands::Commands;
use super::Context;

/// Whether this is the container that gets the node's programs.
pub(super) fn is_moving(pod: &Pod, container: &Container) -> bool {
    container.image.as_deref() == Some(IMAGE) && is_mover(pod)
}

/// Makes the mover's image. Its only layer lies in the pod's directory, and goes with that.
pub(super) fn image(cx: &Context, container: &Container) -> io::Result<Arc<Image>> {
    let mut words = container.command.iter().chain(&container.args).flatten();
    if words.next().is_some() {
        return Err(io::Error::other("a mover takes no command and no args"));
    }
    let layer = cx.data_dir().join("mover-layer");
    fs::create_dir_all(layer.join("etc"))?;
    fs::write(layer.join("etc/passwd"), ACCOUNTS)?;
    fs::create_dir_all(socket_dir(cx))?;
    Ok(Arc::new(Image {
        id: IMAGE.to_owned(),
        layers: vec![layer.display().to_string()],
        config: ImageConfig {
            entrypoint: Some(Vec::from(ENTRYPOINT.map(str::to_owned))),
            ..ImageConfig::default()
        },
        ..Image::default()
    }))
}

/// The node's programs, and the directory of the socket for hooks.
pub(super) fn mounts(cx: &Context) -> Vec<BindMount> {
    let all = node_mounts()
        .into_iter()
        .chain([(socket_dir(cx), hook::DIR)]);
    all.map(|(source, target)| BindMount {
        source,
        target: target.to_owned(),
        read_only: true,
        read_only_below: true,
        restrictions: vec!["nodev".to_owned(), "nosuid".to_owned()],
        ..BindMount::default()
    })
    .collect()
}

/// The node's HTTP proxies, for a mover only. They are not in its pod's spec, because they may hold a password.
pub(super) async fn variables(cx: &Context, pod: &Pod, container: &Container) -> Vec<String> {
    if !is_moving(pod, container) {
        return Vec::new();
    }
    cx.shared.config.images.proxies.for_pod().await
}

/// Answers one mover's requests for its hooks.
#[derive(Default)]
pub(super) struct HookServer {
    /// Dropping the sender ends the task after its present request.
    task: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl HookServer {
    /// Listens from the start of the sandbox to the end of the mover.
    pub(super) async fn follow(&mut self, cx: &Context, pod: &Pod, state: &PodState) {
        if !is_mover(pod) {
            return;
        }
        let mut runs = state.containers.iter();
        if !state.alive || runs.any(|run| matches!(run.phase, Phase::Exited(_))) {
            self.finish(cx).await;
        } else if self.task.is_none()
            && let Some(hooks) = hooks_of(pod)
            && let Err(error) = self.start(cx, hooks)
        {
            let message = format!("Cannot listen for the mover's requests: {error}");
            cx.events.warning(commands::FAILED, message).await;
        }
    }

    /// Runs `after` if it is still owed. The mover must have ended.
    pub(super) async fn finish(&mut self, cx: &Context) {
        if let Some((stop, task)) = self.task.take() {
            drop(stop);
            // `after` must not overtake a `before` that still runs.
            let _panicked = task.await;
        }
        if let Some(commands) = Commands::owed(cx) {
            let _is_an_event = commands.after().await;
        }
    }

    fn start(&mut self, cx: &Context, hooks: Hooks) -> io::Result<()> {
        let dir = socket_dir(cx);
        fs::create_dir_all(&dir)?;
        remove_file_if_any(&dir.join(hook::SOCKET))?;
        // The whole path may be too long for a socket's address.
        let opened = File::open(&dir)?;
        let path = format!("/proc/self/fd/{}/{}", opened.as_raw_fd(), hook::SOCKET);
        let listener = UnixListener::bind(path)?;
        let commands = Commands::new(cx, hooks);
        let (stop, mut stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(async move {
            loop {
                let accepted = tokio::select! {
                    biased;
                    _ = &mut stopped => return,
                    accepted = listener.accept() => accepted,
                };
                let Ok((socket, _)) = accepted else { return };
                let _mover_left = commands.respond(socket).await;
            }
        });
        self.task = Some((stop, task));
        Ok(())
    }
}

fn socket_dir(cx: &Context) -> PathBuf {
    cx.data_dir().join("mover-hooks")
}

fn hooks_of(pod: &Pod) -> Option<Hooks> {
    let container = pod.spec.as_ref()?.containers.first()?;
    let mut variables = container.env.iter().flatten();
    let variable = variables.find(|variable| variable.name == TASK_VARIABLE)?;
    // The controller has doubled each `$`, so that it is not expanded.
    let json = variable.value.as_ref()?.replace("$$", "$");
    serde_json::from_str::<Task>(&json).ok()?.hooks
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn hook_keeps_its_dollars() {
        let before = ["sh", "-c", "echo $$ $(date) $HOME"];
        let task = json!({
            "destination": {}, "repository": "a/b", "isBlock": false, "work": "Hold", "hooks": {"before": before},
        });
        let variable = json!({"name": TASK_VARIABLE, "value": task.to_string().replace('$', "$$")});
        let container = json!({"name": "mover", "image": IMAGE, "env": [variable]});
        let pod = from_value(json!({"metadata": {}, "spec": {"containers": [container]}})).unwrap();
        assert_eq!(hooks_of(&pod).unwrap().before, before);
    }
}
