//! How long a node takes to pull and unpack an image from a registry on its own loopback.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use fairlead_oci::{Archive, Document, ImageConfig, Recipe};
use testbed::cluster::Cluster;
use testbed::{Containerd, Deadline, Registry};

use super::{Api, NODE, sorted};

pub(super) const LAYERS: usize = 3;
const ROUNDS: usize = 5;
const REPOSITORY: &str = "bench/pulled";
/// The size of a file, of which half is left after compression.
const FILE_BYTES: usize = 64 << 10;

/// A registry that holds the image.
pub(super) struct Upstream {
    registry: Registry,
    /// The digests of the image's layers.
    layers: Vec<String>,
    /// Their compressed size.
    pub(super) megabytes: f64,
    _folder: tempfile::TempDir,
}

impl Upstream {
    /// The table of `agent.toml` that lets the node pull from it.
    pub(super) fn settings() -> String {
        format!(
            "[images.registries.\"{}\"]\nplain_http = true\n",
            Registry::HOST
        )
    }

    /// Starts the registry, and uploads an image of about `megabytes`.
    pub(super) fn start(cluster: &Cluster, megabytes: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let dir = folder.path();
        let command = cluster.launch(NODE, Registry::program(cluster.workspace()))?;
        let registry = Registry::start_open(command.command()?, dir)?;
        let path = dir.join("image.tar");
        pack(&cluster.workspace().hello_program(), megabytes, dir, &path)?;
        let mut archive = Archive::open(&path)?;
        let top = archive.index()?.pop().context("the archive has no image")?;
        let Document::Manifest(manifest) =
            Document::parse("the manifest", &archive.document(&top.digest)?)?
        else {
            anyhow::bail!("the archive holds an index");
        };
        let at = dir.to_string_lossy();
        cluster.exec(NODE, "tar", &["-xf", &path.to_string_lossy(), "-C", &at])?;
        let curl = |arguments: &[&str]| {
            cluster.exec(
                NODE,
                "curl",
                &[&["--noproxy", "*", "-sSf"], arguments].concat(),
            )
        };
        let url = format!("http://{}/v2/{REPOSITORY}", Registry::HOST);
        for blob in manifest.layers.iter().chain([&manifest.config]) {
            let upload = curl(&[
                "-XPOST",
                "-w%header{location}",
                &format!("{url}/blobs/uploads/"),
            ])?;
            let file = format!("{at}/blobs/sha256/{}", blob.digest.hex());
            curl(&[
                "-T",
                &file,
                &format!("{}&digest={}", upload.trim(), blob.digest),
            ])?;
        }
        let file = format!("{at}/blobs/sha256/{}", top.digest.hex());
        let kind = "-HContent-Type: application/vnd.oci.image.manifest.v1+json";
        curl(&[kind, "-T", &file, &format!("{url}/manifests/1")])?;
        Ok(Self {
            registry,
            layers: manifest
                .layers
                .iter()
                .map(|layer| layer.digest.to_string())
                .collect(),
            megabytes: manifest
                .layers
                .iter()
                .map(|layer| layer.size as f64 / 1e6)
                .sum(),
            _folder: folder,
        })
    }

    /// The median of the times that the event `Pulled` tells. `containerd` is given if it is the node's runtime.
    pub(super) fn pull_ms(
        &self,
        cluster: &Cluster,
        api: &Api,
        containerd: Option<&Containerd>,
    ) -> Result<f64> {
        let times = sorted((0..ROUNDS).map(|round| {
            let pod = format!(
                "pull-{}-{round}",
                containerd.map_or("embedded", |_| "containerd")
            );
            let before = self.downloads();
            // A pull waits for the disk, but must not pay for what was written before it.
            nix::unistd::sync();
            api.start(&mut api.watch()?, &name(), std::slice::from_ref(&pod))?;
            let events = format!(
                "get events --field-selector involvedObject.name={pod} -o jsonpath={{..message}}"
            );
            let kubectl = cluster.kubectl()?;
            let took = Deadline::seconds(30)
                .wait_for("the event Pulled", || Ok(took_ms(&kubectl.ok(&events)?)))?;
            ensure!(
                self.downloads() == before + LAYERS,
                "{pod} has not downloaded each layer once"
            );
            api.clear(cluster)?;
            remove(cluster, containerd)?;
            Ok(took)
        }))?;
        Ok(times[ROUNDS / 2])
    }

    /// Counts the requests for layers in the registry's access log.
    fn downloads(&self) -> usize {
        let log = self.registry.log();
        let of_layer = |digest| {
            log.matches(&format!("\"GET /v2/{REPOSITORY}/blobs/{digest}"))
                .count()
        };
        self.layers.iter().map(of_layer).sum()
    }
}

fn name() -> String {
    format!("{}/{REPOSITORY}:1", Registry::HOST)
}

/// Removes the image and its layers from the node.
fn remove(cluster: &Cluster, containerd: Option<&Containerd>) -> Result<()> {
    let Some(containerd) = containerd else {
        let socket = cluster.layout().data(NODE).join("agent.sock");
        let arguments = [
            "--socket",
            &socket.to_string_lossy(),
            "image",
            "rm",
            &name(),
        ];
        return cluster
            .exec(NODE, cluster.workspace().binary("netctl")?, &arguments)
            .map(drop);
    };
    // It has three names for an image: the tag, the digest and the id. The third column is the manifest's digest.
    let listed = containerd.images(&["list"])?;
    let rows = Vec::from_iter(
        listed
            .lines()
            .map(|row| Vec::from_iter(row.split_whitespace())),
    );
    let own = rows
        .iter()
        .find(|row| row[0] == name())
        .context("containerd lacks the image")?;
    let names = rows.iter().filter(|row| row[2] == own[2]).map(|row| row[0]);
    containerd
        .images(&Vec::from_iter(
            ["remove", "--sync"].into_iter().chain(names),
        ))
        .map(drop)
}

/// Reads `Successfully pulled image "NAME" in 1.2s (…`.
fn took_ms(messages: &str) -> Option<f64> {
    let (_, rest) = messages.split_once("Successfully pulled image")?;
    let took = rest.split(' ').nth(3)?;
    match took.strip_suffix("ms") {
        Some(milliseconds) => milliseconds.parse().ok(),
        None => Some(took.strip_suffix('s')?.parse::<f64>().ok()? * 1e3),
    }
}

/// Writes an image of the example's program and of files that are half random.
fn pack(hello: &Path, megabytes: usize, dir: &Path, archive: &Path) -> Result<()> {
    let roots: [_; LAYERS] = std::array::from_fn(|layer| dir.join(format!("layer-{layer}")));
    // Besides the program, which takes about 0.7 MB, and the codes for the repetitions.
    let files = (megabytes * 1_000_000).saturating_sub(700_000) * 19 / 10 / FILE_BYTES;
    for file in 0..files.max(LAYERS) {
        let folder = roots[file % LAYERS].join(format!("usr/lib/{}", file / 50));
        let mut content = Vec::with_capacity(FILE_BYTES);
        let mut random = DefaultHasher::new();
        while content.len() < FILE_BYTES {
            for _ in 0..8 {
                file.hash(&mut random);
                content.extend(random.finish().to_le_bytes());
            }
            content.extend_from_within(content.len() - 64..);
        }
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(file.to_string()), content)?;
    }
    fs::copy(hello, roots[0].join("hello"))?;
    let recipe = Recipe {
        name: name(),
        config: ImageConfig {
            entrypoint: Some(vec!["/hello".to_owned()]),
            ..ImageConfig::default()
        },
        gzip: true,
        ..Recipe::default()
    };
    fairlead_oci::pack_layers(
        &roots.each_ref().map(|root| root.as_path()),
        &recipe,
        archive,
    )?;
    Ok(())
}
