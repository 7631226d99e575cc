//! A driver for dynamic resource allocation. A device `D` of the request `R` is the variable `DEVICE_R=D`, and `/dev/D`.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::grpc::{self, Reply, field, fields, text};

/// Where and how one instance of the driver runs.
#[derive(Clone, Debug)]
pub struct Installation {
    /// Kubelet's root directory.
    pub root: PathBuf,
    /// For its CDI files: one for each prepared claim.
    pub cdi_dir: PathBuf,
    /// Tells its sockets from those of another instance.
    pub instance: String,
    /// Of the service `DRAPlugin`.
    pub version: &'static str,
}

/// A running instance. Dropping it is a crash: its sockets stay.
pub struct ClaimDriver {
    state: Arc<State>,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// Finds a ResourceClaim by namespace and name.
type Lookup = Box<dyn Fn(&str, &str) -> Option<Value> + Send + Sync>;

struct State {
    installation: Installation,
    lookup: Lookup,
    calls: Mutex<Vec<String>>,
    /// The calls that fail.
    failing: Mutex<Vec<&'static str>>,
}

impl ClaimDriver {
    /// The driver's name.
    pub const NAME: &str = "devices.example.com";

    /// Serves both sockets on a thread of its own.
    ///
    /// # Errors
    /// A directory or a socket cannot be made.
    pub fn start(
        installation: Installation,
        lookup: impl Fn(&str, &str) -> Option<Value> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        fs::create_dir_all(&installation.cdi_dir)?;
        let listeners = [
            bind(&installation.socket("plugins"))?,
            bind(&installation.socket("plugins_registry"))?,
        ];
        let state = Arc::new(State {
            installation,
            lookup: Box::new(lookup),
            calls: Mutex::default(),
            failing: Mutex::default(),
        });
        let (served, (stop, stopped)) = (Arc::clone(&state), oneshot::channel::<()>());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.expect("a runtime").block_on(async {
                for listener in listeners {
                    let listener =
                        tokio::net::UnixListener::from_std(listener).expect("a listener");
                    let state = Arc::clone(&served);
                    tokio::spawn(grpc::serve(listener, move |path, message| {
                        let hangs = path.ends_with("/NodePrepareResources")
                            && locked(&state.failing).contains(&"hang");
                        if hangs {
                            locked(&state.calls).push("hang".to_owned());
                        }
                        let reply = (!hangs).then(|| state.respond(&path, &message));
                        async move {
                            match reply {
                                Some(reply) => reply,
                                None => std::future::pending().await,
                            }
                        }
                    }));
                }
                let _sender_is_dropped = stopped.await;
            });
        });
        Ok(Self {
            state,
            server: Some((stop, thread)),
        })
    }

    /// Whether the node has accepted it since the last [`Self::take_calls`].
    pub fn is_registered(&self) -> bool {
        locked(&self.state.calls)
            .iter()
            .any(|call| call == "registered")
    }

    /// The successful calls since the last time: `registered`, `prepare CLAIM`, `unprepare CLAIM`.
    pub fn take_calls(&self) -> Vec<String> {
        std::mem::take(&mut *locked(&self.state.calls))
    }

    /// Makes just these calls fail from now on: `prepare` for each claim, `unprepare` as a whole.
    /// With `hang`, a call to prepare is listed under that word, and never answered.
    pub fn fail(&self, calls: &[&'static str]) {
        *locked(&self.state.failing) = calls.to_vec();
    }

    /// Ends in good order.
    ///
    /// # Errors
    /// Its socket is gone already.
    pub fn deregister(self) -> io::Result<()> {
        fs::remove_file(self.state.installation.socket("plugins_registry"))
    }
}

impl Drop for ClaimDriver {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.server.take() {
            drop(stop);
            let _has_printed_its_panic = thread.join();
        }
    }
}

impl Installation {
    fn socket(&self, dir: &str) -> PathBuf {
        self.root.join(dir).join(format!("{}.sock", self.instance))
    }
}

impl State {
    fn respond(&self, path: &str, request: &[u8]) -> Reply {
        let version = self.installation.version;
        let service = format!("/k8s.io.kubelet.pkg.apis.dra.{version}.DRAPlugin/");
        let fails = |call: &'static str| locked(&self.failing).contains(&call);
        match path.strip_prefix(&service).unwrap_or(path) {
            "/pluginregistration.Registration/GetInfo" => {
                let endpoint = self.installation.socket("plugins").display().to_string();
                let service = format!("{version}.DRAPlugin");
                let info = [
                    field(1, "DRAPlugin"),
                    field(2, ClaimDriver::NAME),
                    field(3, endpoint),
                    field(4, service),
                ];
                Ok(info.concat())
            }
            "/pluginregistration.Registration/NotifyRegistrationStatus" => {
                let call = match text(request, &[1]).as_str() {
                    "1" => "registered".to_owned(),
                    _ => format!("refused: {}", text(request, &[2])),
                };
                locked(&self.calls).push(call);
                Ok(Vec::new())
            }
            "NodePrepareResources" => Ok(each_claim(request, |claim| {
                let prepared = if fails("prepare") {
                    None
                } else {
                    self.prepare(claim)
                };
                prepared.unwrap_or_else(|| field(2, "the card is on fire"))
            })),
            "NodeUnprepareResources" if fails("unprepare") => Err("busy"),
            "NodeUnprepareResources" => Ok(each_claim(request, |[_, uid, name]| {
                let _was_never_prepared = fs::remove_file(self.cdi_file(uid));
                locked(&self.calls).push(format!("unprepare {name}"));
                Vec::new()
            })),
            _ => Err("unknown"),
        }
    }

    fn prepare(&self, [namespace, uid, name]: &[String; 3]) -> Option<Vec<u8>> {
        let claim = (self.lookup)(namespace, name)?;
        let kind = format!("{}/claim", ClaimDriver::NAME);
        let (mut reply, mut devices) = (Vec::new(), Vec::new());
        for result in claim["status"]["allocation"]["devices"]["results"].as_array()? {
            let [request, pool, device] =
                ["request", "pool", "device"].map(|key| result[key].as_str());
            let (request, pool, device) = (request?, pool?, device?);
            let own = format!("{uid}-{device}");
            let cdi_name = format!("{kind}={own}");
            let described = [
                field(1, request),
                field(2, pool),
                field(3, device),
                field(4, cdi_name),
            ];
            reply.extend(field(1, described.concat()));
            devices.push(json!({"name": own, "containerEdits": {
                "env": [format!("DEVICE_{request}={device}")],
                "deviceNodes": [{"path": format!("/dev/{device}"), "hostPath": "/dev/zero"}],
            }}));
        }
        let file = json!({"cdiVersion": "0.5.0", "kind": kind, "devices": devices});
        let (path, draft) = (self.cdi_file(uid), self.cdi_file(uid).with_extension("tmp"));
        let written = fs::write(&draft, file.to_string()).and_then(|()| fs::rename(&draft, path));
        written.ok()?;
        locked(&self.calls).push(format!("prepare {name}"));
        Some(reply)
    }

    fn cdi_file(&self, uid: &str) -> PathBuf {
        self.installation.cdi_dir.join(format!("{uid}.json"))
    }
}

/// The response to a request for several claims. `result` gets a claim's namespace, uid and name.
fn each_claim(request: &[u8], result: impl Fn(&[String; 3]) -> Vec<u8>) -> Vec<u8> {
    let entries = fields(request, 1).into_iter().flat_map(|claim| {
        let names = [1, 2, 3].map(|number| text(&claim, &[number]));
        field(1, [field(1, &names[1]), field(2, result(&names))].concat())
    });
    entries.collect()
}

/// By way of the directory's descriptor, because a socket's path has at most 107 bytes.
fn bind(path: &Path) -> io::Result<UnixListener> {
    let (dir, name) = path
        .parent()
        .zip(path.file_name())
        .expect("it has been joined");
    fs::create_dir_all(dir)?;
    let dir = File::open(dir)?;
    let short = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string());
    let listener = UnixListener::bind(short.join(name))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
