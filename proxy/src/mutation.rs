//! Damaged messages in random pieces, for the tests of the decoders.

use fastrand::Rng;

const SEED: u64 = 29;
const CASES: usize = 10_000;
/// Texts that change a message's framing.
const TOKENS: [&str; 14] = [
    "\r",
    "\n",
    "\r\n",
    "\r\n\r\n",
    " ",
    ":",
    ";",
    "0",
    "1",
    "fffffffffffffff",
    "18446744073709551615",
    "Content-Length: 2\r\n",
    "Transfer-Encoding: chunked\r\n",
    "Connection: close\r\n",
];

/// Checks that `decode` gives the same for a text as for its pieces. The texts are damaged pairs of `samples`, in
/// which `|` is a line's end. Returns the results.
pub(crate) fn check_any_split<T: PartialEq + std::fmt::Debug>(
    samples: &[&str],
    decode: impl Fn(&[&[u8]]) -> T,
) -> Vec<T> {
    let mut rng = Rng::with_seed(SEED);
    let case = |_| {
        let pair = [(); 2].map(|()| samples[rng.usize(..samples.len())]);
        let mut text = pair.concat().replace('|', "\r\n").into_bytes();
        for _ in 0..rng.usize(..4) {
            damage(&mut rng, &mut text);
        }
        let (whole, pieces) = (decode(&[&text[..]]), split(&mut rng, &text));
        let lengths = Vec::from_iter(pieces.iter().map(|piece| piece.len()));
        assert_eq!(
            decode(&pieces),
            whole,
            "{} in {lengths:?}",
            text.escape_ascii()
        );
        whole
    };
    (0..CASES).map(case).collect()
}

fn damage(rng: &mut Rng, text: &mut Vec<u8>) {
    let start = rng.usize(..=text.len());
    let end = text.len().min(start + rng.usize(..4));
    let new = match rng.u8(..4) {
        0 => Vec::new(),
        1 => vec![rng.u8(..)],
        2 => text[start..end].repeat(rng.usize(..100)),
        _ => TOKENS[rng.usize(..TOKENS.len())].as_bytes().to_vec(),
    };
    text.splice(start..end, new);
}

fn split<'a>(rng: &mut Rng, mut text: &'a [u8]) -> Vec<&'a [u8]> {
    let (mut pieces, size_max) = (Vec::new(), 1_usize << rng.u32(..7));
    while !text.is_empty() {
        let (piece, rest) = text.split_at(rng.usize(1..=size_max.min(text.len())));
        pieces.push(piece);
        text = rest;
    }
    pieces
}
