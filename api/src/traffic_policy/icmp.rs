//! ICMP messages in rules.
//!
//! A rule decides on the message that begins an exchange. Replies and errors follow that decision, so a rule that named
//! one of them would have no effect.

/// Messages of ICMP (RFC 792) or of ICMPv6 (RFC 4443).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Icmp {
    /// Whether they are of ICMPv6.
    pub is_v6: bool,
    /// Their type, which is never 0. `None` matches all.
    pub kind: Option<u8>,
    /// `None` matches all codes. Only a type has codes.
    pub code: Option<u8>,
}

impl Icmp {
    /// Checks the numbers of a rule.
    ///
    /// # Errors
    /// Begins with the wrong field, `type` or `code`, and says what is wrong with it.
    pub fn new(is_v6: bool, kind: Option<i32>, code: Option<i32>) -> Result<Self, String> {
        let byte = |field: &str, number: Option<i32>| {
            let byte = number.map(u8::try_from).transpose();
            byte.map_err(|_| format!("{field}: must be from 0 to 255"))
        };
        let (kind, code) = (byte("type", kind)?, byte("code", code)?);
        if kind.is_none() && code.is_some() {
            return Err("code: needs a type".to_owned());
        }
        match kind.and_then(|kind| Self::why_no_rule_names(is_v6, kind)) {
            Some(why) => Err(format!("type: {why}")),
            None => Ok(Self { is_v6, kind, code }),
        }
    }

    /// Why no rule can name messages of this type, if none can.
    pub fn why_no_rule_names(is_v6: bool, kind: u8) -> Option<&'static str> {
        Some(match (is_v6, kind) {
            (false, 0) => "a reply passes if its request did: for ping, name the type 8",
            (true, 129) => "a reply passes if its request did: for ping, name the type 128",
            (false, 14 | 16 | 18 | 43) | (true, 140 | 161) => {
                "a reply passes if its request did: name the request's type"
            }
            (false, 3 | 11 | 12) | (true, 1..=4) => {
                "an error passes if the packet that it is about is allowed, and needs no rule"
            }
            (true, 130..=137 | 143) => {
                "neighbour discovery and MLD stay on their link, and need no rule"
            }
            (true, 0) => "0 is no type of ICMPv6",
            _ => return None,
        })
    }
}
