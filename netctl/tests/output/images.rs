//! `netctl image pack` and `build`, which need no cluster.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use fairlead_oci::Archive;

/// Runs netctl in `dir`, which is also its whole PATH. Returns stdout, or stderr if it fails.
fn netctl(dir: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_netctl"));
    command.current_dir(dir).env("PATH", dir);
    let output = command.args(arguments.split(' ')).output().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn pack_writes_an_archive_that_runs_as_told() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("root")).unwrap();
    let pack = "image pack root -t app:1 --entrypoint /app --entrypoint --serve --env A=b --user 7";
    assert!(netctl(dir.path(), pack).unwrap_err().contains("--archive"));
    let printed = netctl(dir.path(), &format!("{pack} --archive app.tar")).unwrap();
    let mut archive = Archive::open(&dir.path().join("app.tar")).unwrap();
    let image = archive.images().unwrap().remove(0);
    let digest = image.manifest_digest.unwrap();
    assert_eq!(printed, format!("docker.io/library/app:1@{digest}\n"));
    assert_eq!(image.config.entrypoint.unwrap(), ["/app", "--serve"]);
    assert_eq!(image.config.env.unwrap(), ["A=b"]);
    assert_eq!(image.config.user.unwrap(), "7");
}

/// Debian has no BuildKit. The shell stands in for buildctl, and runs the script that its verb names.
#[test]
fn build_calls_buildctl_or_says_that_it_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::create_dir(dir.join("app")).unwrap();
    let build = "image build app -t app:1 --archive out.tar --build-arg A=b --target last";
    assert!(netctl(dir, build).unwrap_err().contains("--file"));
    fs::write(dir.join("app/Dockerfile"), "FROM scratch").unwrap();
    assert!(netctl(dir, build).unwrap_err().contains("install BuildKit"));
    let packed = netctl(dir, "image pack app -t app:1 --archive made.tar");
    symlink("/bin/sh", dir.join("buildctl")).unwrap();
    let script = r#"echo "$@" > arguments; /bin/cp made.tar out.tar"#;
    fs::write(dir.join("build"), script).unwrap();
    assert_eq!(netctl(dir, build).unwrap(), packed.unwrap());
    let expected = format!(
        "--frontend dockerfile.v0 --output type=oci,name=app:1,\"dest=out.tar\" --local context=app \
         --local dockerfile={}/app --opt filename=Dockerfile --opt build-arg:A=b --opt target=last\n",
        dir.canonicalize().unwrap().display()
    );
    assert_eq!(fs::read_to_string(dir.join("arguments")).unwrap(), expected);
}
