//! What the file broker does for its process.

use std::{
    io,
    path::{self, Path, PathBuf},
};

use super::request::{Action, Request, Response, list};

type Names = Box<dyn Fn(&str) -> bool + Send + Sync>;
type Work = Box<dyn Fn(&[u8]) -> io::Result<Response> + Send + Sync>;
type Remove = fn(&Path) -> io::Result<()>;

/// Some files, or a task. The file broker follows links, so the process must not be able to make one.
pub struct Grant(Kind);

enum Kind {
    Files(Vec<PathBuf>),
    Folder(Folder),
    Task(PathBuf, Work),
}

struct Folder {
    path: PathBuf,
    names: Names,
    is_writable: bool,
    remove: Option<Remove>,
}

impl Grant {
    /// Reading these files. They need not exist yet, and may be replaced.
    pub fn files(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let paths = paths.into_iter().map(|path| absolute(&path));
        Self(Kind::Files(paths.collect()))
    }

    /// Listing and reading those files of a folder whose names are admitted.
    pub fn readable(folder: &Path, admits: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self::folder(folder, Box::new(admits), false)
    }

    /// As [`readable`](Self::readable). The process may also make the folder, and write, rename and remove those files.
    pub fn writable(folder: &Path, admits: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self::folder(folder, Box::new(admits), true)
    }

    /// Lets the file broker remove a writable folder's files by this function.
    #[must_use]
    pub fn removing_by(mut self, remove: fn(&Path) -> io::Result<()>) -> Self {
        if let Kind::Folder(folder) = &mut self.0 {
            folder.remove = Some(remove);
        }
        self
    }

    /// Running `work` in the file broker. It must not trust its input.
    pub fn task(
        name: &str,
        work: impl Fn(&[u8]) -> io::Result<Response> + Send + Sync + 'static,
    ) -> Self {
        Self(Kind::Task(name.into(), Box::new(work)))
    }

    fn folder(path: &Path, names: Names, is_writable: bool) -> Self {
        Self(Kind::Folder(Folder {
            path: absolute(path),
            names,
            is_writable,
            remove: None,
        }))
    }

    pub(super) fn covers(&self, request: &Request) -> bool {
        let (action, path) = (request.action, &request.path);
        match &self.0 {
            Kind::Files(files) => {
                matches!(action, Action::Open | Action::Find) && files.contains(path)
            }
            Kind::Folder(folder) => folder.covers(request),
            Kind::Task(name, _) => action == Action::Run && name == path,
        }
    }

    /// Refuses what it does not cover.
    pub(super) fn execute(&self, request: &Request) -> io::Result<Response> {
        if !self.covers(request) {
            return Err(io::Error::from_raw_os_error(libc::EACCES));
        }
        match (&self.0, request.action) {
            (Kind::Task(_, work), _) => work(&request.data),
            (Kind::Folder(folder), Action::List) => list(&folder.path, &*folder.names),
            (Kind::Folder(folder), Action::Remove) => match folder.remove {
                Some(remove) => remove(&request.path).map(|()| Response::default()),
                None => request.execute(),
            },
            _ => request.execute(),
        }
    }
}

impl Folder {
    fn covers(&self, request: &Request) -> bool {
        let (is_itself, is_inside) = (request.path == self.path, self.holds(&request.path));
        match request.action {
            Action::Open | Action::Find => is_inside,
            Action::List => is_itself,
            Action::Append | Action::CreateNew | Action::Replace | Action::Remove => {
                self.is_writable && is_inside
            }
            Action::Rename => self.is_writable && is_inside && self.holds(&request.renamed()),
            Action::MakeFolder | Action::MakePrivateFolder | Action::SyncFolder => {
                self.is_writable && is_itself
            }
            Action::Run => false,
        }
    }

    /// A path that ends with `..` has no file name.
    fn holds(&self, path: &Path) -> bool {
        let name = path.file_name().map(|name| name.to_string_lossy());
        path.parent() == Some(self.path.as_path()) && name.is_some_and(|name| (self.names)(&name))
    }
}

fn absolute(path: &Path) -> PathBuf {
    path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
