//! The log shipper's readers of pods' files and of Kafka's replies.

use fairlead_follower::codec::{self, Format};

use crate::{Outcome, Refusal, first_word};

/// The input is `cri`, `json` or `text`, a space, and a finished log file.
///
/// # Errors
/// The format is unknown.
pub fn log_records(input: &[u8]) -> Outcome {
    let (format, file) = first_word(input);
    let format = match format {
        b"cri" => Format::Cri,
        b"json" => Format::JsonLines,
        b"text" => Format::Text,
        _ => return Err(Refusal::new("no such format")),
    };
    let records = codec::records(format, file);
    assert!(records.iter().map(Vec::len).sum::<usize>() <= file.len());
    if format != Format::Cri {
        // Only the ends of lines, holes, and marks of the byte order may be lost.
        let visible =
            |text: &[u8]| Vec::from_iter(text.iter().copied().filter(u8::is_ascii_graphic));
        assert_eq!(visible(&records.concat()), visible(file));
    }
    Ok(())
}

/// The input is `metadata`, `produce` or `scram`, a space, and the body of a broker's reply.
///
/// # Errors
/// The shipper refuses the reply.
pub fn kafka(input: &[u8]) -> Outcome {
    let (request, reply) = first_word(input);
    let malformed = || Refusal::new("it is malformed");
    match request {
        b"metadata" => {
            let leaders = codec::partition_leaders(reply).ok_or_else(malformed)?;
            // No count in a reply makes the shipper allocate more than the reply's length.
            assert!(leaders.len() < reply.len());
            let followed = [reply, &b"more"[..]].concat();
            assert_eq!(codec::partition_leaders(&followed), Some(leaders));
        }
        b"produce" => {
            let code = codec::first_partitions_code(reply).ok_or_else(malformed)?;
            assert!(reply.windows(2).any(|pair| pair == code.to_be_bytes()));
        }
        _ => {
            let challenge = String::from_utf8_lossy(reply);
            let proof = codec::scram_proof("nonce", &challenge).map_err(Refusal::new)?;
            assert!(proof.starts_with("c=biws,r=nonce"), "{proof}");
        }
    }
    Ok(())
}
