//! The files of the volumes that are made of objects: ConfigMaps, Secrets, the downward API and tokens.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use fairlead_podspec::{Source, fields, roles};
use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, KeyToPath, ServiceAccountTokenProjection, Volume, VolumeProjection,
};

use super::{VolumeError, Volumes};
use crate::atomic_dir::{Content, ProjectedFile};

/// Mode of projected files unless the volume says otherwise.
const DEFAULT_MODE: u32 = 0o644;
/// For all files of a tenant's pod. A pod can name one Secret any number of times, and each copy takes the node's memory.
const TENANT_MIB_MAX: usize = 32;
/// A file takes at least a page.
const FILE_BYTES_MIN: usize = 4096;

impl Volumes<'_> {
    /// The bytes that the pod's volumes made of objects may hold together.
    pub(super) fn projected_bytes_max(&self) -> usize {
        let tenant = self.objects.tenant_of(self.pod);
        tenant.map_or(usize::MAX, |_| TENANT_MIB_MAX << 20)
    }

    /// What a volume made of objects holds. Its files take their bytes from `room`.
    pub(super) fn projection(
        &self,
        volume: &Volume,
        room: &mut usize,
    ) -> Result<Content, VolumeError> {
        let mut files = Projection {
            volumes: self,
            volume: &volume.name,
            files: BTreeMap::new(),
            room,
        };
        if let Some(source) = &volume.config_map {
            let default = bits(source.default_mode, DEFAULT_MODE);
            let items = source.items.as_deref();
            files.add_object(
                Source::ConfigMap,
                &source.name,
                items,
                source.optional,
                default,
            )?;
        } else if let Some(source) = &volume.secret {
            let default = bits(source.default_mode, DEFAULT_MODE);
            let name = source.secret_name.as_deref().unwrap_or_default();
            let items = source.items.as_deref();
            files.add_object(Source::Secret, name, items, source.optional, default)?;
        } else if let Some(source) = &volume.downward_api {
            let default = bits(source.default_mode, DEFAULT_MODE);
            files.add_fields(source.items.as_deref().unwrap_or_default(), default)?;
        } else if let Some(projected) = &volume.projected {
            let default = bits(projected.default_mode, DEFAULT_MODE);
            for source in projected.sources.iter().flatten() {
                if let Some(source) = &source.config_map {
                    let items = source.items.as_deref();
                    let kind = Source::ConfigMap;
                    files.add_object(kind, &source.name, items, source.optional, default)?;
                } else if let Some(source) = &source.secret {
                    let items = source.items.as_deref();
                    let kind = Source::Secret;
                    files.add_object(kind, &source.name, items, source.optional, default)?;
                } else if let Some(source) = &source.downward_api {
                    files.add_fields(source.items.as_deref().unwrap_or_default(), default)?;
                } else if let Some(source) = &source.service_account_token {
                    files.add_token(source, default)?;
                } else if *source != VolumeProjection::default() {
                    return Err(VolumeError::Unsupported {
                        volume: volume.name.clone(),
                    });
                }
            }
        } else {
            return Err(VolumeError::Unsupported {
                volume: volume.name.clone(),
            });
        }
        Ok(Content {
            files: files.files,
            group: self.fs_group(),
            mount_points: self.mount_points_in(&volume.name),
        })
    }

    /// The paths in a volume at which a container mounts something else.
    fn mount_points_in(&self, volume: &str) -> Vec<PathBuf> {
        let mut points = Vec::new();
        for (_, container) in roles(self.pod) {
            let mounts = || container.volume_mounts.iter().flatten();
            for outer in mounts().filter(|mount| mount.name == volume) {
                let parts = [&outer.sub_path, &outer.sub_path_expr];
                if parts.into_iter().flatten().any(|part| !part.is_empty()) {
                    continue;
                }
                let root = Path::new("/").join(&outer.mount_path);
                points.extend(mounts().filter_map(|inner| {
                    let target = Path::new("/").join(&inner.mount_path);
                    relative(volume, target.strip_prefix(&root).ok()?.to_str()?).ok()
                }));
            }
        }
        points
    }
}

/// A projected volume being put together.
struct Projection<'a> {
    volumes: &'a Volumes<'a>,
    volume: &'a str,
    files: BTreeMap<PathBuf, ProjectedFile>,
    room: &'a mut usize,
}

impl Projection<'_> {
    fn add(&mut self, path: &str, mode: u32, content: Vec<u8>) -> Result<(), VolumeError> {
        self.spend(content.len())?;
        let path = relative(self.volume, path)?;
        let file = ProjectedFile {
            mode,
            user: None,
            content,
        };
        self.files.insert(path, file);
        Ok(())
    }

    fn spend(&mut self, bytes: usize) -> Result<(), VolumeError> {
        let rest = self.room.checked_sub(bytes.max(FILE_BYTES_MIN));
        *self.room = rest.ok_or_else(|| VolumeError::Unusable {
            volume: self.volume.to_owned(),
            why: format!(
                "the ConfigMaps, Secrets and other projected files of a tenant's pod may take {TENANT_MIB_MAX} MiB together: mount fewer"
            ),
        })?;
        Ok(())
    }

    /// If the pod's spec says who reads the token, nobody else may.
    fn add_token(
        &mut self,
        source: &ServiceAccountTokenProjection,
        default_mode: u32,
    ) -> Result<(), VolumeError> {
        self.spend(0)?;
        let volumes = self.volumes;
        let token = volumes.tokens.text(volumes.pod, source);
        let token = token.map_err(|why| VolumeError::Token {
            volume: self.volume.to_owned(),
            why: why.to_owned(),
        })?;
        let user = volumes.only_user();
        let is_private = user.is_some() || volumes.fs_group().is_some();
        let file = ProjectedFile {
            mode: if is_private { 0o600 } else { default_mode },
            user,
            content: token.into(),
        };
        self.files
            .insert(relative(self.volume, &source.path)?, file);
        Ok(())
    }

    fn add_object(
        &mut self,
        source: Source,
        name: &str,
        items: Option<&[KeyToPath]>,
        optional: Option<bool>,
        default_mode: u32,
    ) -> Result<(), VolumeError> {
        let namespace = self
            .volumes
            .pod
            .metadata
            .namespace
            .as_deref()
            .unwrap_or_default();
        let objects = self.volumes.objects;
        let (volume, is_optional) = (self.volume.to_owned(), optional == Some(true));
        let Some(items) = items.filter(|items| !items.is_empty()) else {
            return match objects.entries(source, namespace, name) {
                Ok(entries) => entries
                    .into_iter()
                    .try_for_each(|(key, content)| self.add(&key, default_mode, content)),
                Err(_) if is_optional => Ok(()),
                Err(source) => Err(VolumeError::Reference { volume, source }),
            };
        };
        for item in items {
            match objects.entry(source, namespace, name, &item.key) {
                Ok(content) => {
                    self.add(&item.path, bits(item.mode, default_mode), content.to_vec())?
                }
                Err(_) if is_optional => {}
                Err(source) => return Err(VolumeError::Reference { volume, source }),
            }
        }
        Ok(())
    }

    fn add_fields(
        &mut self,
        items: &[DownwardAPIVolumeFile],
        default_mode: u32,
    ) -> Result<(), VolumeError> {
        let (pod, pod_context) = (self.volumes.pod, self.volumes.pod_context);
        for item in items {
            let value = match (&item.field_ref, &item.resource_field_ref) {
                (Some(field), _) => fields::field(field, pod, pod_context),
                (None, Some(field)) => fields::resource(field, pod, "", pod_context),
                (None, None) => continue,
            };
            let value = value.map_err(|source| VolumeError::Reference {
                volume: self.volume.to_owned(),
                source,
            })?;
            self.add(
                &item.path,
                bits(item.mode, default_mode),
                value.into_bytes(),
            )?;
        }
        Ok(())
    }
}

/// A path below a volume's root without its `.`s, if it stays there and its name is not reserved.
fn relative(volume: &str, path: &str) -> Result<PathBuf, VolumeError> {
    let components = || {
        Path::new(path)
            .components()
            .filter(|one| *one != Component::CurDir)
    };
    let is_inside = components().all(|one| matches!(one, Component::Normal(_)));
    let clean = PathBuf::from_iter(components());
    if is_inside
        && clean
            .to_str()
            .is_some_and(|text| !text.is_empty() && !text.starts_with(".."))
    {
        Ok(clean)
    } else {
        Err(VolumeError::Path {
            volume: volume.to_owned(),
            path: path.to_owned(),
        })
    }
}

fn bits(mode: Option<i32>, default: u32) -> u32 {
    mode.and_then(|mode| u32::try_from(mode).ok())
        .unwrap_or(default)
        & 0o7777
}
