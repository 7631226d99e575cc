//! Which representation a client asked for with its `Accept` header.

use fairlead_api::status::Status;

/// How an object or a list is to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// As it is.
    Object,
    /// As a Table of `meta.k8s.io`.
    Table,
    /// Its metadata alone, as PartialObjectMetadata of `meta.k8s.io`.
    Metadata,
}

/// The `apiVersion` of Tables and PartialObjectMetadata, unless the client asks for the older one.
pub(crate) const META_V1: &str = "meta.k8s.io/v1";
const META_V1BETA1: &str = "meta.k8s.io/v1beta1";

/// The media type of an object or a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Media {
    Json,
    Yaml,
    Protobuf,
}

impl Media {
    pub(crate) const ALL: [Self; 3] = [Self::Json, Self::Yaml, Self::Protobuf];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }
}

/// One way to write an object or a list.
#[derive(Clone, Copy)]
pub(crate) struct Representation {
    pub(crate) form: Form,
    pub(crate) media: Media,
    /// The `apiVersion` of a Table or of PartialObjectMetadata.
    pub(crate) meta_version: &'static str,
}

/// One element of an `Accept` header.
struct MediaRange<'a> {
    media: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
    /// In thousandths.
    quality: u32,
}

impl<'a> MediaRange<'a> {
    fn parse(element: &'a str) -> Self {
        let mut parts = element.split(';').map(str::trim);
        let media = parts.next().unwrap_or_default();
        let parameters: Vec<_> = parts.filter_map(|part| part.split_once('=')).collect();
        let quality = parameters
            .iter()
            .find(|(name, _)| *name == "q")
            .and_then(|(_, value)| value.parse::<f32>().ok())
            .map_or(1000, |quality| (quality.clamp(0.0, 1.0) * 1000.0) as u32);
        Self {
            media,
            parameters,
            quality,
        }
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters
            .iter()
            .find(|(key, _)| *key == name)
            .map(|(_, value)| *value)
    }

    /// Wildcards mean JSON.
    fn media(&self) -> Option<Media> {
        if matches!(self.media, "*/*" | "application/*") {
            return Some(Media::Json);
        }
        Media::ALL
            .into_iter()
            .find(|media| self.media.eq_ignore_ascii_case(media.name()))
    }

    /// `None` if the server cannot write this form in this media type.
    fn representation(&self) -> Option<Representation> {
        let media = self.media()?;
        let form = match self.parameter("as") {
            None => Form::Object,
            Some("Table") if media != Media::Protobuf => Form::Table,
            Some("PartialObjectMetadata" | "PartialObjectMetadataList") => Form::Metadata,
            Some(_) => return None,
        };
        let meta_version = match (form, self.parameter("v")) {
            (Form::Object, _) | (_, Some("v1")) => META_V1,
            (_, Some("v1beta1")) if media != Media::Protobuf => META_V1BETA1,
            _ => return None,
        };
        Some(Representation {
            form,
            media,
            meta_version,
        })
    }
}

/// The elements of an `Accept` header, the best first.
fn ranges(header: Option<&str>) -> Vec<MediaRange<'_>> {
    let header = match header.map(str::trim) {
        None | Some("") => "*/*",
        Some(header) => header,
    };
    let mut ranges: Vec<_> = header
        .split(',')
        .map(str::trim)
        .filter(|element| !element.is_empty())
        .map(MediaRange::parse)
        .filter(|range| range.quality > 0)
        .collect();
    // Objects are stored as JSON, so whole objects in protobuf come last among equals. Otherwise the order of the
    // header counts.
    ranges.sort_by_key(|range| {
        let is_protobuf = range.media == Media::Protobuf.name() && range.parameter("as").is_none();
        (std::cmp::Reverse(range.quality), is_protobuf)
    });
    ranges
}

fn representations(header: Option<&str>) -> impl Iterator<Item = Representation> {
    let ranges = ranges(header).into_iter();
    ranges.filter_map(|range| range.representation())
}

fn not_acceptable() -> Status {
    Status::not_acceptable(&Media::ALL.map(Media::name))
}

/// The representation that the client prefers; 406 if the server can write none that it accepts.
pub(crate) fn preferred(header: Option<&str>) -> Result<Representation, Status> {
    representations(header).next().ok_or_else(not_acceptable)
}

/// The media type of the [`preferred`] representation. An error about the header itself is JSON.
pub(crate) fn media_of_objects(header: Option<&str>) -> Media {
    // Most requests name neither of the other two, and need no parsing.
    if !header.is_some_and(|text| text.contains("yaml") || text.contains("protobuf")) {
        return Media::Json;
    }
    let first = representations(header).next();
    first.map_or(Media::Json, |first| first.media)
}

/// Answers 406 unless the client accepts the plain object. Reviews have no metadata and no columns.
pub(crate) fn object_only(header: Option<&str>) -> Result<(), Status> {
    let is_taken = representations(header).any(|one| one.form == Form::Object);
    is_taken.then_some(()).ok_or_else(not_acceptable)
}

/// Whether a list with qualities, such as `Accept-Encoding`, accepts this name.
pub(crate) fn names(list: &str, name: &str) -> bool {
    let ranges = ranges(Some(list));
    ranges
        .iter()
        .any(|range| range.media.eq_ignore_ascii_case(name))
}

/// Whether the client prefers the aggregated discovery document (`v=v2`).
pub(crate) fn aggregated_discovery(header: Option<&str>) -> Result<bool, Status> {
    ranges(header)
        .iter()
        .filter(|range| range.media() == Some(Media::Json))
        .find_map(
            |range| match (range.parameter("as"), range.parameter("v")) {
                (None, _) => Some(false),
                (Some("APIGroupDiscoveryList"), Some("v2")) => Some(true),
                _ => None,
            },
        )
        .ok_or_else(|| Status::not_acceptable(&["application/json"]))
}

/// The first of `offered` the client takes, by media type alone.
pub(crate) fn media<'a>(header: Option<&str>, offered: &[&'a str]) -> Result<&'a str, Status> {
    ranges(header)
        .iter()
        .find_map(|range| {
            offered.iter().copied().find(|media| {
                range.media == "*/*"
                    || range.media.eq_ignore_ascii_case(media)
                    || range.media.strip_suffix("/*").is_some_and(|family| {
                        media.split('/').next().is_some_and(|own| own == family)
                    })
            })
        })
        .ok_or_else(|| Status::not_acceptable(offered))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_chooses_the_form() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,\
                     application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let cases = [
            (None, Ok(Form::Object)),
            (Some("*/*"), Ok(Form::Object)),
            (Some(table), Ok(Form::Table)),
            (
                Some("application/vnd.kubernetes.protobuf,application/json"),
                Ok(Form::Object),
            ),
            (
                Some("application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"),
                Ok(Form::Metadata),
            ),
            (
                Some("application/json;q=0.5, application/json;as=Table;v=v1;g=meta.k8s.io"),
                Ok(Form::Table),
            ),
            (
                Some("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io"),
                Err(406),
            ),
            (Some("text/html"), Err(406)),
        ];
        for (header, expected) in cases {
            assert_eq!(
                preferred(header)
                    .map(|one| one.form)
                    .map_err(|status| status.code),
                expected,
                "{header:?}"
            );
        }
    }

    #[test]
    fn protobuf_needs_a_higher_quality_than_json() {
        let protobuf = Media::Protobuf.name();
        for (header, expected) in [
            (protobuf.to_owned(), Media::Protobuf),
            (format!("{protobuf},application/json"), Media::Json),
            (format!("{protobuf}, */*;q=0.9"), Media::Protobuf),
            ("application/yaml,application/json".to_owned(), Media::Yaml),
            ("text/yaml".to_owned(), Media::Json),
        ] {
            assert_eq!(media_of_objects(Some(&header)), expected, "{header}");
        }
    }

    #[test]
    fn what_has_no_other_form_is_refused_to_who_wants_one() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(object_only(Some(table)).unwrap_err().code, 406);
        assert_eq!(object_only(Some("text/html")).unwrap_err().code, 406);
        object_only(Some(&format!("{table},application/json"))).unwrap();
        object_only(None).unwrap();
    }

    #[test]
    fn aggregated_discovery_is_for_who_asks_for_v2() {
        let kubectl =
            "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
        assert!(aggregated_discovery(Some(kubectl)).unwrap());
        let beta = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        assert!(!aggregated_discovery(Some(beta)).unwrap());
        assert!(!aggregated_discovery(None).unwrap());
    }
}
