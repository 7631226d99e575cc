//! Rewrites an image's config so that it means to serde what it means to Go, in which other runtimes read it.

use serde_json::Value;

const LISTS: [&str; 3] = ["Entrypoint", "Cmd", "Env"];
const OTHERS: [&str; 4] = ["WorkingDir", "User", "StopSignal", "Volumes"];

/// Go ignores the case of keys, and reads `null` in a list of strings as an empty string.
pub(crate) fn normalize_config(file: &mut Value) {
    respell(file, &["config", "rootfs"]);
    if let Some(rootfs) = file.get_mut("rootfs") {
        respell(rootfs, &["diff_ids"]);
    }
    let Some(config) = file.get_mut("config") else {
        return;
    };
    respell(config, &[&LISTS[..], &OTHERS].concat());
    for key in LISTS {
        let list = config.get_mut(key).and_then(Value::as_array_mut);
        for item in list.into_iter().flatten().filter(|item| item.is_null()) {
            *item = "".into();
        }
    }
}

/// Of several spellings of one key, the last counts.
fn respell(object: &mut Value, keys: &[&str]) {
    if let Value::Object(object) = object {
        let entries = std::mem::take(object).into_iter();
        object.extend(entries.map(|(given, value)| {
            let known = keys.iter().find(|key| key.eq_ignore_ascii_case(&given));
            (known.map_or(given, |key| (*key).to_owned()), value)
        }));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::ConfigFile;

    #[test]
    fn config_is_read_as_go_reads_it() {
        let file = br#"{"RootFS": {"Diff_IDs": null}, "Config": {
            "entrypoint": ["a", null], "CMD": null, "Workingdir": "/w", "User": "1", "user": "2",
            "volumes": {"/Data": {}}, "stopsignal": "int"}}"#;
        let expected = json!({
            "Entrypoint": ["a", ""], "WorkingDir": "/w", "User": "2", "StopSignal": "int", "Volumes": {"/Data": {}},
        });
        assert_eq!(json!(ConfigFile::parse(file, 0).unwrap().config), expected);
    }
}
