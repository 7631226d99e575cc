//! An image's JSON documents: index, manifest and config. Docker's forms have the same fields.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Digest, Error};

/// The size limit of an index, a manifest or a config.
pub const DOCUMENT_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// The same for its values. One of two bytes can take hundreds once it is parsed.
pub(crate) const VALUES_MAX: usize = 100_000;
/// How deeply indexes may be nested.
pub const INDEX_DEPTH_MAX: usize = 4;
pub(crate) const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// The media types that [`Document::parse`] reads.
pub const MANIFEST_TYPES: [&str; 4] = [
    INDEX_TYPE,
    MANIFEST_TYPE,
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// What a tag refers to.
#[derive(Debug)]
pub enum Document {
    /// Manifests or further indexes, usually one for each platform.
    Index(Vec<Descriptor>),
    /// One image.
    Manifest(Box<Manifest>),
}

/// A reference to content.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// Empty if the writer left it out.
    #[serde(default)]
    pub media_type: String,
    /// The content's digest.
    pub digest: Digest,
    /// The content's size in bytes.
    #[serde(default)]
    pub size: u64,
    #[serde(default, deserialize_with = "null_as_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
    platform: Option<Platform>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Platform {
    architecture: String,
    os: String,
    variant: Option<String>,
}

/// The parts of one image.
#[derive(Debug, Deserialize)]
pub struct Manifest {
    /// Its [`ConfigFile`].
    pub config: Descriptor,
    /// Its layers, the lowest first.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub layers: Vec<Descriptor>,
}

/// An image's config (config.md).
#[derive(Debug)]
pub struct ConfigFile {
    /// How to run the image.
    pub config: ImageConfig,
    /// The digests of the uncompressed layers, the lowest first.
    pub diff_ids: Vec<Digest>,
}

/// What an image says about running it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageConfig {
    /// The program and its fixed arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// The default arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<Vec<String>>,
    /// Variables, as `NAME=VALUE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<Vec<String>>,
    /// The working directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// `USER[:GROUP]`, by name or number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The signal that asks the container to stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Its keys are the paths that get a volume. The values mean nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<BTreeMap<String, serde_json::Value>>,
}

impl Document {
    /// Tells the two kinds apart by content, because writers may omit the media type.
    ///
    /// # Errors
    /// The document called `name` is neither.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Index {
            manifests: Option<Vec<Descriptor>>,
        }
        match parse::<Index>(name, bytes)?.manifests {
            Some(manifests) => Ok(Self::Index(manifests)),
            None => parse(name, bytes).map(Self::Manifest),
        }
    }

    /// The media type of the document `bytes`: its own `mediaType`, or else OCI's type for its kind.
    pub fn media_type(bytes: &[u8]) -> String {
        let document: serde_json::Value = serde_json::from_slice(bytes).unwrap_or_default();
        let of_kind = match document.get("manifests") {
            Some(_) => INDEX_TYPE,
            None => MANIFEST_TYPE,
        };
        document["mediaType"].as_str().unwrap_or(of_kind).to_owned()
    }
}

impl Descriptor {
    pub(crate) fn runs_here(&self) -> bool {
        self.is_for(architecture())
    }

    /// Takes the spellings that containerd takes.
    fn is_for(&self, wanted: &str) -> bool {
        self.platform.as_ref().is_none_or(|its| {
            let architecture = its.architecture.to_ascii_lowercase();
            let architecture = match architecture.as_str() {
                "x86_64" | "x86-64" => "amd64",
                "aarch64" => "arm64",
                "i386" => "386",
                other => other,
            };
            (its.os.is_empty() || its.os.eq_ignore_ascii_case("linux")) && architecture == wanted
        })
    }
}

impl ImageConfig {
    /// About the bytes that it takes in memory.
    pub fn bytes(&self) -> usize {
        let lists = [&self.entrypoint, &self.cmd, &self.env].into_iter();
        let single = [&self.working_dir, &self.user, &self.stop_signal].into_iter();
        let texts = lists.flatten().flatten().chain(single.flatten());
        let paths = self.volumes.iter().flat_map(BTreeMap::keys);
        texts.chain(paths).map(|text| text.len() + 64).sum()
    }
}

impl ConfigFile {
    /// Reads the config of a manifest that has `layer_count` layers.
    ///
    /// # Errors
    /// It is malformed, or lists another number of layers.
    pub fn parse(bytes: &[u8], layer_count: usize) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Given {
            config: Option<ImageConfig>,
            rootfs: RootFs,
        }
        #[derive(Deserialize)]
        struct RootFs {
            diff_ids: Option<Vec<Digest>>,
        }
        let name = "the image's config";
        let mut file: serde_json::Value = parse(name, bytes)?;
        crate::spelling::normalize_config(&mut file);
        let given: Given = parse(name, file.to_string().as_bytes())?;
        let diff_ids = given.rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() != layer_count {
            return Err(Error::LayerCount(layer_count, diff_ids.len()));
        }
        let mut config = given.config.unwrap_or_default();
        for value in config.volumes.iter_mut().flat_map(BTreeMap::values_mut) {
            *value = serde_json::json!({});
        }
        Ok(Self { config, diff_ids })
    }
}

/// This machine's architecture, as images and Kubernetes spell it.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The entry of an index for this machine. Among variants it takes the lowest, which every CPU runs. An
/// amd64 machine takes a 32-bit image if there is no other.
pub fn choose(index: &[Descriptor]) -> Option<&Descriptor> {
    let suitable = index.iter().filter(|entry| entry.runs_here());
    let best = suitable.min_by_key(|entry| match &entry.platform {
        Some(platform) => (false, platform.variant.clone()),
        None => (true, None),
    });
    let is_32_bit = |entry: &&Descriptor| architecture() == "amd64" && entry.is_for("386");
    best.or_else(|| index.iter().find(is_32_bit))
}

/// Go writes an empty list or map as `null`.
fn null_as_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

pub(crate) fn parse<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<T, Error> {
    if count_values(bytes) > VALUES_MAX {
        return Err(Error::ManyValues(name.to_owned()));
    }
    serde_json::from_slice(bytes).map_err(|error| Error::Document(name.to_owned(), error))
}

/// At least the number of items and members in `json`.
fn count_values(json: &[u8]) -> usize {
    let (mut count, mut is_in_string, mut is_escaped) = (0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn index_yields_the_plainest_entry_for_this_machine() {
        let here = |variant: Value| json!({"os": "linux", "architecture": architecture(), "variant": variant});
        let windows = json!({"os": "windows", "architecture": architecture()});
        let attestation = json!({"os": "unknown", "architecture": "unknown"});
        for (platforms, expected) in [
            (json!([attestation, windows, here(Value::Null)]), Some(2)),
            (json!([here(json!("v3")), here(Value::Null)]), Some(1)),
            (json!([null, here(json!("v8"))]), Some(1)),
            (json!([attestation, null]), Some(1)),
            (json!([attestation, windows]), None),
            (
                json!([{}, {"architecture": std::env::consts::ARCH}]),
                Some(1),
            ),
        ] {
            let entries = platforms.as_array().unwrap().iter().zip(0u64..);
            let entries = entries.map(|(platform, size)| {
                json!({"digest": Digest::of(""), "size": size, "platform": platform})
            });
            let index: Vec<Descriptor> = serde_json::from_value(entries.collect()).unwrap();
            assert_eq!(
                choose(&index).map(|entry| entry.size),
                expected,
                "{platforms}"
            );
        }
    }

    #[test]
    fn config_cannot_grow_much_when_it_is_parsed() {
        let read = |value: &str| {
            let text = r#"{"rootfs": {}, "config": {"Volumes": {"/a": VALUE}}}"#;
            ConfigFile::parse(text.replace("VALUE", value).as_bytes(), 0)
        };
        let zeros = "0,".repeat(VALUES_MAX);
        let error = read(&format!("[{zeros}0]")).unwrap_err().to_string();
        assert!(error.contains("more than 100000 JSON values"), "{error}");
        let kept = read(&format!(r#""\"{zeros}""#)).unwrap().config;
        assert_eq!(json!(kept), json!({"Volumes": {"/a": {}}}));
    }

    /// Layers are stored under names made from these ids.
    #[test]
    fn config_with_a_path_for_a_diff_id_is_refused() {
        let config = br#"{"rootfs": {"diff_ids": ["sha256:../../.."]}}"#;
        let error = ConfigFile::parse(config, 1).unwrap_err().to_string();
        assert!(error.contains("not a sha256 digest"), "{error}");
    }
}
