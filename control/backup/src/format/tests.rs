use fairlead_store::{Entry, Key, Keys};
use fairlead_types::Index;

use super::*;

/// Backups of version 1 exist, so these files must never change.
const PLAIN_SAMPLE: &[u8] = include_bytes!("../../testdata/plain-1.backup");
const ENCRYPTED_SAMPLE: &[u8] = include_bytes!("../../testdata/encrypted-1.backup");
const SAMPLE_KEY: &str = include_str!("../../testdata/encrypted-1.key");

fn sample_keys() -> Keys {
    Keys::parse(SAMPLE_KEY).unwrap()
}

fn read(bytes: &[u8], keys: &Keys) -> Result<(Head, Vec<Entry>), ReadError> {
    let reader = Reader::open(bytes, keys)?;
    let (head, mut entries) = (reader.head().clone(), Vec::new());
    reader.for_each(|entry| {
        entries.push(entry);
        Ok(())
    })?;
    Ok((head, entries))
}

fn write(head: &Head, entries: &[Entry], keys: &Keys) -> Vec<u8> {
    let mut writer = Writer::begin(Vec::new(), head, keys).unwrap();
    entries.iter().for_each(|entry| writer.push(entry).unwrap());
    writer.finish().unwrap()
}

#[test]
fn samples_of_version_1_are_read_and_written_alike() {
    let (head, entries) = read(PLAIN_SAMPLE, &Keys::default()).unwrap();
    assert_eq!((head.revision, head.objects), (Revision(300), 2));
    let secret = &entries[1];
    assert_eq!(secret.key, Key::object("", "secrets", Some("shop"), "db"));
    assert_eq!(secret.revision, Revision(299));
    assert_eq!(secret.index.labels.get("app"), Some("db"));
    assert_eq!(secret.index.fields.get("metadata.name"), Some("db"));
    let object: Value = serde_json::from_slice(&secret.value).unwrap();
    assert_eq!(object["data"]["password"], "c2VjcmV0");
    assert_eq!(write(&head, &entries, &Keys::default()), PLAIN_SAMPLE);
    let decrypted = read(ENCRYPTED_SAMPLE, &sample_keys()).unwrap();
    assert_eq!(decrypted, (head, entries));
}

#[test]
fn any_changed_missing_or_added_byte_is_refused() {
    let samples = [
        (PLAIN_SAMPLE, Keys::default()),
        (ENCRYPTED_SAMPLE, sample_keys()),
    ];
    for (sample, keys) in samples {
        for at in 0..sample.len() {
            assert!(read(&sample[..at], &keys).is_err(), "cut at {at}");
            let mut changed = sample.to_vec();
            changed[at] ^= 1 << (at % 8);
            assert!(read(&changed, &keys).is_err(), "changed at {at}");
        }
        assert!(read(&[sample, &[0]].concat(), &keys).is_err());
    }
}

#[test]
fn many_blocks_are_read_back_only_in_their_order() {
    let (mut head, _) = read(PLAIN_SAMPLE, &Keys::default()).unwrap();
    let entry = |number: u8| Entry {
        key: Key::raw(format!("/{number}")),
        revision: Revision(1),
        value: vec![number; 1 << 20].into(),
        index: Index::default().into(),
    };
    let entries = [1, 2, 3].map(entry).to_vec();
    head.objects = 3;
    for keys in [Keys::default(), sample_keys()] {
        let mut bytes = write(&head, &entries, &keys);
        assert!(read(&bytes, &keys).unwrap().1 == entries);
        let block = bytes.len() - write(&head, &entries[..2], &keys).len();
        let end = bytes.len() - if keys.encrypts() { 36 } else { 8 };
        bytes[end - 2 * block..end].rotate_left(block);
        let error = read(&bytes, &keys).err().unwrap().to_string();
        assert!(error.ends_with("a checksum is wrong"), "{error}");
    }
}

#[test]
fn refusal_says_what_kind_of_file_it_is() {
    let (none, other) = (Keys::default(), Keys::parse(&"0".repeat(64)).unwrap());
    let (head, entries) = read(PLAIN_SAMPLE, &none).unwrap();
    let short = write(&head, &entries[..1], &none);
    for (bytes, keys, expected) in [
        (&b""[..], &none, "not a backup"),
        (b"FLSNAP\x001 and more", &none, "not a backup"),
        (b"FLBACK 2\0", &none, "format FLBACK 2"),
        (ENCRYPTED_SAMPLE, &none, "it is encrypted"),
        (ENCRYPTED_SAMPLE, &other, "with another key"),
        (PLAIN_SAMPLE, &other, "it is not encrypted"),
        (&PLAIN_SAMPLE[..100], &none, "cut off"),
        (&short, &none, "counts other objects"),
    ] {
        let error = read(bytes, keys).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn each_restore_begins_behind_all_earlier_revisions() {
    let (mut head, _) = read(PLAIN_SAMPLE, &Keys::default()).unwrap();
    for (revision, now_s, expected) in [
        (300, 1_800_000_000, 1_800_000_000_000_000),
        // The same backup, a minute later.
        (300, 1_800_000_060, 1_800_000_060_000_000),
        // The clock is wrong.
        (300, -1, 1_000_000_300),
        (1_800_000_000_000_007, 0, 1_800_001_000_000_007),
    ] {
        head.revision = Revision(revision);
        let now = Timestamp::from_second(now_s).unwrap();
        assert_eq!(head.restored_revision(now), Revision(expected));
    }
}
