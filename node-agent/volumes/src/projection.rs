//! The files of the volumes that are made of objects: ConfigMaps, Secrets, the downward API and tokens.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use fairlead_podspec::{Budget, Objects, ReferenceError, Source, fields, roles};
use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, KeyToPath, ServiceAccountTokenProjection, Volume, VolumeMount,
    VolumeProjection,
};

use super::{VolumeError, Volumes, has_sub_path};
use crate::atomic_dir::{Content, ProjectedFile, at_or_below};
use crate::tenants;

/// Mode of projected files unless the volume says otherwise.
const DEFAULT_MODE: u32 = 0o644;
/// The cost of each part of a file's path. It stands for an inode, a link and the rest of the last page.
const PART_BYTES: usize = 4096;

impl Volumes<'_> {
    /// The content of a volume made of objects. If it fits into `budget`, it is charged to that.
    pub(super) fn projection<'a>(
        &'a self,
        volume: &'a Volume,
        objects: &'a Objects,
        budget: &mut Budget,
    ) -> Result<Content<'a>, VolumeError> {
        if self.is_of_tenant {
            tenants::check_paths(self.pod).map_err(|why| VolumeError::Unusable {
                volume: volume.name.clone(),
                why,
            })?;
        }
        let mut files = Projection {
            volumes: self,
            objects,
            volume: &volume.name,
            files: BTreeMap::new(),
            budget: *budget,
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
        *budget = files.budget;
        Ok(Content {
            files: files.files,
            group: self.fs_group(),
            mount_points: self.mount_points_in(&volume.name),
        })
    }

    /// The paths in a volume at which a container mounts something else.
    fn mount_points_in(&self, volume: &str) -> BTreeSet<PathBuf> {
        let mut points = BTreeSet::new();
        let absolute = |mount: &VolumeMount| Path::new("/").join(&mount.mount_path);
        for (_, container) in roles(self.pod) {
            let mounts = || container.volume_mounts.iter().flatten();
            let whole = mounts().filter(|mount| mount.name == volume && !has_sub_path(mount));
            let roots = BTreeSet::from_iter(whole.map(absolute));
            if roots.is_empty() {
                continue;
            }
            let targets = BTreeSet::from_iter(mounts().map(absolute));
            for root in &roots {
                points.extend(at_or_below(&targets, root).filter_map(|target| {
                    relative(volume, target.strip_prefix(root).ok()?.to_str()?).ok()
                }));
            }
        }
        points
    }
}

/// A projected volume being put together.
struct Projection<'a> {
    volumes: &'a Volumes<'a>,
    objects: &'a Objects,
    volume: &'a str,
    files: BTreeMap<PathBuf, ProjectedFile<'a>>,
    budget: Budget,
}

impl<'a> Projection<'a> {
    fn add(&mut self, path: &str, mode: u32, content: Cow<'a, [u8]>) -> Result<(), VolumeError> {
        let file = ProjectedFile {
            mode,
            user: None,
            content,
        };
        self.insert(path, file)
    }

    fn insert(&mut self, path: &str, file: ProjectedFile<'a>) -> Result<(), VolumeError> {
        let path = relative(self.volume, path)?;
        let bytes = file.content.len() + path.iter().count() * PART_BYTES;
        let charged = self.budget.charge(bytes);
        charged.map_err(|source| self.unusable(source))?;
        self.files.insert(path, file);
        Ok(())
    }

    fn unusable(&self, source: ReferenceError) -> VolumeError {
        VolumeError::Reference {
            volume: self.volume.to_owned(),
            source,
        }
    }

    /// If the pod's spec says who reads the token, nobody else may.
    fn add_token(
        &mut self,
        source: &ServiceAccountTokenProjection,
        default_mode: u32,
    ) -> Result<(), VolumeError> {
        let volumes = self.volumes;
        if volumes.is_of_tenant {
            tenants::check_tokens(volumes.pod).map_err(|why| VolumeError::Unusable {
                volume: self.volume.to_owned(),
                why,
            })?;
        }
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
            content: token.as_bytes().into(),
        };
        self.insert(&source.path, file)
    }

    fn add_object(
        &mut self,
        source: Source,
        name: &str,
        items: Option<&[KeyToPath]>,
        optional: Option<bool>,
        default_mode: u32,
    ) -> Result<(), VolumeError> {
        let (pod, objects) = (self.volumes.pod, self.objects);
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let Some(items) = items.filter(|items| !items.is_empty()) else {
            return match objects.entries(source, namespace, name) {
                Ok(entries) => entries
                    .into_iter()
                    .try_for_each(|(key, content)| self.add(key, default_mode, content.into())),
                Err(_) if optional == Some(true) => Ok(()),
                Err(error) => Err(self.unusable(error)),
            };
        };
        for item in items {
            let mode = bits(item.mode, default_mode);
            match objects.entry(source, namespace, name, &item.key) {
                Ok(content) => self.add(&item.path, mode, content.into())?,
                Err(_) if optional == Some(true) => {}
                Err(error) => return Err(self.unusable(error)),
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
            let value = value.map_err(|source| self.unusable(source))?;
            self.add(
                &item.path,
                bits(item.mode, default_mode),
                value.into_bytes().into(),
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
