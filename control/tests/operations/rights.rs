//! What a member can still do with the machine's files once it has given up root.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt as _, chown, symlink},
        process::CommandExt as _,
    },
    path::Path,
    process::Command,
};

use nix::sys::signal::Signal::SIGTERM;

use crate::cluster::{Cluster, deadline, set_mode};

const USER: u32 = 65_524;
const RIGHTS: &str = "user 65524, files 65524, capabilities 0x0";

fn succeeds(command: &mut Command) -> bool {
    command.output().unwrap().status.success()
}

#[tokio::test]
async fn member_takes_over_roots_data_and_uses_the_files_of_its_options() {
    if testbed::skip_without_root() {
        return;
    }
    let mut cluster = Cluster::start(&["a"]).await;
    let precious = cluster.serves("a").await;
    cluster.stop("a", SIGTERM);

    // As release 0.2.0 leaves it, in a folder that only root may enter.
    let [data, home, keys] = ["a", "home", "keys"].map(|name| cluster.data(name));
    assert!(succeeds(
        Command::new("chown").args(["-R", "0:0"]).arg(&data)
    ));
    fs::create_dir(&home).unwrap();
    chown(&home, Some(1000), Some(1000)).unwrap();
    for folder in [data.as_path(), &home, data.parent().unwrap()] {
        set_mode(folder, 0o700);
    }
    let linked = cluster.data("ca.key");
    fs::rename(data.join("pki/ca.key"), &linked).unwrap();
    symlink(&linked, data.join("pki/ca.key")).unwrap();
    let control = |line: &str, file: &Path| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead-control"));
        succeeds(command.args(line.split(' ')).arg(file))
    };
    assert!(control("rotate encryption-key", &keys));
    let (log, backups) = (home.join("audit.log"), home.join("backups"));
    // The first event rotates it.
    fs::write(&log, vec![b'\n'; 1 << 20]).unwrap();
    let settings = fs::read_to_string(data.join("control.toml")).unwrap();
    let options = format!(
        "audit_log_path = {log:?}\naudit_log_maxsize = 1\nencryption_key_file = {keys:?}\n\
         backup_dir = {backups:?}\nbackup_interval = '1s'\nbackup_keep = 1"
    );
    let settings = format!("{settings}\n[options]\n{options}\n");
    fs::write(data.join("control.toml"), settings).unwrap();

    cluster.run("a");
    cluster.serves("a").await;
    cluster.client("a").get(&precious).await.unwrap();
    assert_eq!(cluster.rights("a"), RIGHTS);
    let is_rotated = || home.join("audit.log.1").exists();
    deadline().until("the rotation", is_rotated).unwrap();

    // A new key replaces the file, and the next backup uses it.
    fs::remove_file(&keys).unwrap();
    assert!(control("rotate encryption-key", &keys));
    let verify = format!("backup verify --key-file {}", keys.display());
    let has_only_new_key = || {
        let files = fs::read_dir(&backups).into_iter().flatten().flatten();
        let files = Vec::from_iter(files.map(|file| file.path()));
        files.len() == 1 && control(&verify, &files[0])
    };
    deadline().until("a backup", has_only_new_key).unwrap();
    let owners = [&keys, &linked, &log, &backups].map(|path| fs::metadata(path).unwrap().uid());
    assert_eq!(owners, [0; 4]);
}

#[tokio::test]
async fn member_opens_no_other_file_and_cannot_change_its_options() {
    if testbed::skip_without_root() {
        return;
    }
    let mut cluster = Cluster::start(&["a"]).await;
    cluster.stop("a", SIGTERM);
    // A debug build serves these pages, and follows their links with the member's own rights.
    let [data, pages, public] = ["a", "pages", "public"].map(|name| cluster.data(name));
    let assets = pages.join("assets");
    fs::create_dir_all(&assets).unwrap();
    set_mode(data.parent().unwrap(), 0o755);
    for (file, mode) in [
        (assets.join("page"), 0o644),
        (assets.join("roots"), 0o600),
        (public.clone(), 0o644),
    ] {
        fs::write(&file, "text").unwrap();
        set_mode(&file, mode);
    }
    symlink(&public, assets.join("elsewhere")).unwrap();
    cluster.run_with("a", &[("FAIRLEAD_CONSOLE_PAGES", pages.to_str().unwrap())]);
    cluster.serves("a").await;
    assert_eq!(cluster.rights("a"), RIGHTS);
    let client = cluster.client("a");
    for (name, opens) in [("page", true), ("roots", false), ("elsewhere", false)] {
        let page = client.get_text(&format!("/console/assets/{name}")).await;
        assert_eq!(page.is_ok(), opens && cfg!(debug_assertions), "{name}");
    }

    // Its socket has the owner and the mode of an agent's.
    for (name, is_writable) in [
        ("store", true),
        (".", false),
        ("control.toml", false),
        ("backup.sock", false),
    ] {
        let mut test = Command::new("test");
        test.uid(USER).gid(USER).arg("-w").arg(data.join(name));
        assert!(data.join(name).exists(), "{name}");
        assert_eq!(succeeds(&mut test), is_writable, "{name}");
    }
}
