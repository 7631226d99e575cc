//! The meaning of a router's NOTIFICATION.

/// The codes are those of IANA's registry "BGP Error Subcodes".
pub(crate) fn in_words(code: u8, subcode: u8, data: &[u8]) -> String {
    let meaning = match (code, subcode) {
        (1, _) => "it cannot read a message's header",
        (2, 1) => "it does not speak BGP 4",
        (2, 2) => "it expects another AS of this node",
        (2, 3) => "it refuses this node's router id",
        (2, 6) => "it refuses the hold time",
        (2, 7) => "it needs a capability or an address family that this node lacks",
        (2, 11) => "it demands a BGP role",
        (2, _) => "it refuses the OPEN message",
        (3, 8) => "it refuses a next hop",
        (3, _) => "it refuses an UPDATE message",
        (4, _) => "it heard nothing within the hold time",
        (5, _) => "it did not expect a message",
        (6, 1) => "this node announces more prefixes than it allows",
        (6, 2) => "it was shut down",
        (6, 3) => "this node was removed from its neighbours",
        (6, 4) => "its administrator reset the session",
        (6, 5) => "it rejects this node's connections",
        (6, 6) => "its configuration changed",
        (6, 7) => "it has another connection with this node",
        (6, 8) => "it is out of resources",
        (6, 9) => "it reset the session for good",
        (6, 10) => "its BFD session went down",
        _ => "it gave no known reason",
    };
    // RFC 9003: an administrator's text follows its length.
    let text = match (code, subcode, data) {
        (6, 2 | 4, [length @ 1..=255, text @ ..]) => text.get(..usize::from(*length)),
        _ => None,
    };
    let text = text.map_or(String::new(), |text| {
        format!(": {:?}", String::from_utf8_lossy(text))
    });
    format!("the router ended the session, because {meaning} (code {code}/{subcode}){text}")
}
