use proptest::{
    collection::{btree_map, vec},
    prelude::*,
    sample::Index,
    test_runner::RngSeed,
};

use super::*;

fn encode(frames: &[Frame]) -> BytesMut {
    let (mut codec, mut bytes) = (Codec::default(), BytesMut::new());
    for frame in frames {
        codec.encode(frame.clone(), &mut bytes).unwrap();
    }
    bytes
}

fn decode(bytes: &[u8], piece_bytes: usize) -> Result<Vec<Frame>, String> {
    let (mut codec, mut input, mut frames) = (Codec::default(), BytesMut::new(), Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        input.put_slice(piece);
        while let Some(frame) = codec
            .decode(&mut input)
            .map_err(|error| error.to_string())?
        {
            frames.push(frame);
        }
    }
    Ok(frames)
}

#[test]
fn frames_have_the_specified_layout() {
    let settings: &[u8] = b"\x80\x03\0\x04\0\0\0\x04\0\0\0\0";
    let cases: [(&[u8], _); _] = [
        (b"\0\0\0\x03\0\0\0\x02hi", Frame::data(3, "hi")),
        (b"\0\0\0\x03\x01\0\0\0", Frame::fin(3)),
        (b"\x80\x03\0\x06\0\0\0\x04\0\0\0\x07", Frame::Ping { id: 7 }),
        (
            b"\x80\x03\0\x03\0\0\0\x08\0\0\0\x05\0\0\0\x03",
            Frame::Reset { stream: 5 },
        ),
    ];
    for (bytes, frame) in cases {
        let frames = vec![frame];
        assert_eq!(encode(&frames), bytes);
        assert_eq!(decode(&[settings, bytes].concat(), 64), Ok(frames));
    }
    let dictionary_id = &encode(&[Frame::SynReply { stream: 1 }])[14..18];
    assert_eq!(dictionary_id, [0xe3, 0xc6, 0xa7, 0xc2]);
}

#[test]
fn one_call_inflates_one_block_of_headers() {
    let mut bytes = encode(&[Frame::SynReply { stream: 1 }, Frame::SynReply { stream: 3 }]);
    bytes[..4].copy_from_slice(&HEADERS.to_be_bytes());
    let frames = vec![Frame::data(1, ""), Frame::SynReply { stream: 3 }];
    assert_eq!(decode(&bytes, 64), Ok(frames));
}

#[test]
fn malformed_and_oversized_frames_are_refused() {
    let headers = [("a".to_owned(), "a".repeat(headers::BLOCK_BYTES_MAX))].into();
    let inflated = encode(&[Frame::SynStream {
        stream: 1,
        headers,
        fin: false,
    }]);
    let cases: [(&[u8], _); _] = [
        (b"\0\0\0\x01\0\x10\0\x01", "frame exceeds"),
        (b"\x80\x02\0\x06\0\0\0\0", "version"),
        (b"\x80\x03\0\x06\0\0\0\x01\0", "Not enough bytes"),
        (b"\x80\x03\0\x02\0\0\0\x06\0\0\0\x01no", "cannot inflate"),
        (&inflated, "headers exceed"),
    ];
    for (bytes, expected) in cases {
        let error = decode(bytes, 64).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

fn frames() -> impl Strategy<Value = Vec<Frame>> {
    let stream = || 1..=STREAM_MASK;
    let text = || vec(any::<char>(), 0..12).prop_map(String::from_iter);
    let frame = prop_oneof![
        (stream(), btree_map(text(), text(), 0..4), any::<bool>()).prop_map(
            |(stream, headers, fin)| Frame::SynStream {
                stream,
                headers,
                fin
            }
        ),
        (stream(), text()).prop_map(|(stream, data)| Frame::data(stream, data)),
        stream().prop_map(Frame::fin),
        stream().prop_map(|stream| Frame::SynReply { stream }),
        stream().prop_map(|stream| Frame::Reset { stream }),
        any::<u32>().prop_map(|id| Frame::Ping { id }),
    ];
    vec(frame, 1..8)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), ..Default::default() })]

    #[test]
    fn frames_survive_any_segmentation(frames in frames(), piece_bytes in 1..64usize) {
        prop_assert_eq!(decode(&encode(&frames), piece_bytes), Ok(frames));
    }

    #[test]
    fn damaged_input_decodes_the_same_in_pieces(frames in frames(), at: Index, byte: u8) {
        let mut bytes = encode(&frames);
        *at.get_mut(&mut bytes) = byte;
        prop_assert_eq!(decode(&bytes, 1), decode(&bytes, bytes.len()));
    }
}
