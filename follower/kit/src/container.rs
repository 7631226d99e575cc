//! Writes a container's log as the shim does.

use std::{
    fmt::{Display, Write as _},
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
};

use fairlead_proto_follower::{ContainerLog, Source, source::Files};
use jiff::Timestamp;

/// The container `app` of a pod in the namespace `shop`.
pub struct Container {
    pod: String,
    folder: PathBuf,
    /// The run that is written to.
    pub run: u32,
}

impl Container {
    /// Its folder in `logs` is made with the first line.
    pub fn new(logs: &Path, pod: &str) -> Self {
        Self {
            pod: pod.into(),
            folder: logs.join(pod),
            run: 0,
        }
    }

    /// Its key is the pod's name. The pod has the label `app=web`.
    pub fn source(&self) -> Source {
        let folder = self.folder.display().to_string();
        Source {
            key: self.pod.clone(),
            namespace: "shop".into(),
            pod: self.pod.clone(),
            pod_uid: format!("uid-of-{}", self.pod),
            container: "app".into(),
            labels: [("app".into(), "web".into())].into(),
            ended: false,
            files: Some(Files::ContainerLog(ContainerLog { folder })),
        }
    }

    /// The file that is written to.
    pub fn path(&self) -> PathBuf {
        self.folder.join(format!("{}.log", self.run))
    }

    /// Prints these lines to stdout, in one write. Returns the bytes that the file has grown by.
    pub fn print(&self, lines: impl IntoIterator<Item = impl Display>) -> u64 {
        let (now, mut text) = (format!("{:.9}", Timestamp::now()), String::new());
        for line in lines {
            writeln!(text, "{now} stdout F {line}").unwrap();
        }
        self.append(text.as_bytes());
        text.len() as u64
    }

    /// Appends any bytes to the file.
    pub fn append(&self, bytes: &[u8]) {
        fs::create_dir_all(&self.folder).unwrap();
        let file = File::options().create(true).append(true).open(self.path());
        file.unwrap().write_all(bytes).unwrap();
    }

    /// Renames the file, and returns its new path.
    pub fn rotate(&self) -> PathBuf {
        let stamp = Timestamp::now().strftime("%Y%m%d-%H%M%S%9f").to_string();
        let rotated = self.path().with_added_extension(stamp);
        fs::rename(self.path(), &rotated).unwrap();
        rotated
    }
}
