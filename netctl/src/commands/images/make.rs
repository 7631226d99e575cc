//! `netctl image pack` and `build`. Both write an OCI archive, and may push it.

use std::{
    env, io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, bail, ensure};
use clap::Args;
use fairlead_images::{Keyring, Proxies, RegistrySettings, Settings};
use fairlead_oci::{Archive, ImageConfig, Recipe, Reference};

#[derive(Args)]
pub(crate) struct Pack {
    /// The directory that becomes the image's root.
    root: PathBuf,
    #[command(flatten)]
    destination: Destination,
    /// The program to run. Repeat the option for each fixed argument.
    #[arg(long, value_name = "WORD", allow_hyphen_values = true)]
    entrypoint: Option<Vec<String>>,
    /// A default argument. May be repeated.
    #[arg(long, value_name = "WORD", allow_hyphen_values = true)]
    cmd: Option<Vec<String>>,
    /// An environment variable. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    env: Option<Vec<String>>,
    /// The working directory.
    #[arg(long, value_name = "DIR")]
    workdir: Option<String>,
    /// The user to run as.
    #[arg(long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// The architecture of the programs in the tree, such as arm64; this machine's unless given.
    #[arg(long, value_name = "NAME")]
    arch: Option<String>,
    /// Keep the files' owners instead of giving all files to root.
    #[arg(long)]
    keep_owners: bool,
}

#[derive(Args)]
pub(crate) struct Build {
    /// The build context.
    context: PathBuf,
    #[command(flatten)]
    destination: Destination,
    /// The Dockerfile; CONTEXT/Dockerfile unless given.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// A value for an ARG. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    build_arg: Vec<String>,
    /// The stage to build.
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
}

#[derive(Args)]
struct Destination {
    /// The image's name.
    #[arg(long, short, value_name = "NAME")]
    tag: String,
    /// Write the image to this archive.
    #[arg(long, value_name = "FILE", required_unless_present = "push")]
    archive: Option<PathBuf>,
    /// Push the image to the registry in its name.
    #[arg(long)]
    push: bool,
    /// Credentials in Docker's format; config.json in DOCKER_CONFIG or ~/.docker unless given.
    #[arg(long, value_name = "FILE", requires = "push")]
    credentials: Option<PathBuf>,
    /// A PEM file of authorities to trust in addition to the system's.
    #[arg(long, value_name = "FILE", requires = "push")]
    authority: Option<PathBuf>,
    /// Push without TLS.
    #[arg(long, requires = "push", conflicts_with = "authority")]
    plain_http: bool,
}

impl Pack {
    pub(super) async fn run(self) -> anyhow::Result<String> {
        let recipe = Recipe {
            name: self.destination.tag.clone(),
            architecture: self.arch,
            config: ImageConfig {
                entrypoint: self.entrypoint,
                cmd: self.cmd,
                env: self.env,
                working_dir: self.workdir,
                user: self.user,
                ..ImageConfig::default()
            },
            ports: Vec::new(),
            gzip: true,
            keep_owners: self.keep_owners,
        };
        let write = |archive: &Path| {
            fairlead_oci::pack(&self.root, &recipe, archive)?;
            Ok(())
        };
        self.destination.deliver(write).await
    }
}

impl Build {
    pub(super) async fn run(self) -> anyhow::Result<String> {
        let write = |archive: &Path| match self.command(archive)?.status() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => bail!("buildctl failed: {status}"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => bail!(
                "buildctl is not on the PATH: install BuildKit, or use `netctl image pack`, which needs no Dockerfile"
            ),
            Err(error) => Err(error).context("cannot start buildctl"),
        };
        self.destination.deliver(write).await
    }

    fn command(&self, archive: &Path) -> anyhow::Result<Command> {
        let file = self.file.clone();
        let file = std::path::absolute(file.unwrap_or_else(|| self.context.join("Dockerfile")))?;
        let (Some(folder), Some(name), true) = (file.parent(), file.file_name(), file.is_file())
        else {
            bail!(
                "{} is not a file: name the Dockerfile with --file",
                file.display()
            );
        };
        let mut options = vec![format!("filename={}", name.display())];
        options.extend(self.build_arg.iter().map(|one| format!("build-arg:{one}")));
        options.extend(self.target.iter().map(|stage| format!("target={stage}")));
        // buildctl reads --output as a line of CSV.
        let path = archive.display().to_string().replace('"', "\"\"");
        let output = format!("type=oci,name={},\"dest={path}\"", self.destination.tag);
        let mut command = Command::new("buildctl");
        command
            .args(["build", "--frontend", "dockerfile.v0", "--output", &output])
            .args(["--local", &format!("context={}", self.context.display())])
            .args(["--local", &format!("dockerfile={}", folder.display())])
            .args(options.iter().flat_map(|option| ["--opt", option]))
            .stdout(io::stderr());
        Ok(command)
    }
}

impl Destination {
    /// Lets `write` make the archive, and pushes it if asked. Returns the image's name with its digest.
    async fn deliver(
        &self,
        write: impl FnOnce(&Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<String> {
        let name: Reference = self.tag.parse().context("--tag")?;
        name.check_for_registry().context("--tag")?;
        ensure!(name.digest.is_none(), "--tag: name a tag, not a digest");
        let keyring = self.keyring()?;
        let scratch = tempfile::tempdir().context("cannot make a temporary directory")?;
        let archive = self.archive.clone();
        let archive = archive.unwrap_or_else(|| scratch.path().join("image.tar"));
        write(&archive)?;
        if self.push {
            let registry = RegistrySettings {
                plain_http: self.plain_http,
                authority: self.authority.clone(),
                ..RegistrySettings::default()
            };
            let settings = Settings {
                registries: [(name.registry.clone(), registry)].into(),
                proxies: Proxies::from_environment(),
                ..Settings::default()
            };
            let pushed = fairlead_images::push(&archive, &name, &keyring, &settings).await;
            pushed.with_context(|| format!("cannot push {name}"))?;
        }
        let index = Archive::open(&archive)?.index()?;
        let image = index.first().context("the archive holds no image")?;
        Ok(format!("{name}@{}", image.digest))
    }

    fn keyring(&self) -> anyhow::Result<Keyring> {
        let file = match &self.credentials {
            _ if !self.push => return Ok(Keyring::default()),
            Some(file) if !file.exists() => {
                bail!("--credentials: {} does not exist", file.display())
            }
            Some(file) => file.clone(),
            None => env::var_os("DOCKER_CONFIG")
                .map_or_else(
                    || env::home_dir().unwrap_or_default().join(".docker"),
                    PathBuf::from,
                )
                .join("config.json"),
        };
        Ok(Keyring::load(&file)?)
    }
}

fn assignment(text: &str) -> Result<String, &'static str> {
    match text.split_once('=') {
        Some((name, _)) if !name.is_empty() => Ok(text.to_owned()),
        _ => Err("write NAME=VALUE"),
    }
}
