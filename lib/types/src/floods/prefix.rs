//! The entries of lists of sources, as text and in messages.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// An IPv4 or IPv6 prefix without host bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix {
    address: IpAddr,
    length: u8,
}

/// A line of a list's file that holds no prefix.
#[derive(Debug, PartialEq, Eq)]
pub struct BadLine {
    /// Counted from 1.
    pub number: usize,
    /// The line's first word, and the rule that it breaks.
    pub problem: String,
}

impl Prefix {
    /// The prefix of `length` bits at `address`.
    ///
    /// # Errors
    /// The rule that they break, for users.
    pub fn new(address: IpAddr, length: u8) -> Result<Self, String> {
        let (number, bits) = number_of(address);
        if length > bits {
            return Err(format!("must have a prefix length of at most {bits}"));
        }
        if address.to_canonical() != address {
            return Err("must be written as an IPv4 address".to_owned());
        }
        if number & host_mask(bits - length) != 0 {
            return Err("must not have bits set beyond the prefix length".to_owned());
        }
        Ok(Self { address, length })
    }

    /// Whether it is of IPv4.
    pub fn is_ipv4(self) -> bool {
        self.address.is_ipv4()
    }

    /// Its addresses, as numbers of 32 or 128 bits.
    pub fn numbers(self) -> RangeInclusive<u128> {
        let (first, bits) = number_of(self.address);
        first..=first | host_mask(bits - self.length)
    }

    /// Reads a list's file: one address or prefix a line. `#` and `;` begin comments.
    ///
    /// # Errors
    /// The first line that holds anything else.
    pub fn parse_lines(text: &str) -> Result<Vec<Self>, BadLine> {
        let entries = text.lines().map(|line| {
            let entry = line.split(['#', ';']).next();
            entry.unwrap_or_default().trim()
        });
        let numbered = (1..).zip(entries).filter(|(_, entry)| !entry.is_empty());
        let parsed = numbered.map(|(number, entry)| {
            entry.parse().map_err(|rule| BadLine {
                number,
                problem: format!("{entry:?} {rule}"),
            })
        });
        parsed.collect()
    }

    /// Encodes prefixes for a message: the address's size, the length and the address of each.
    pub fn pack(prefixes: impl IntoIterator<Item = Self>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for Self { address, length } in prefixes {
            match address {
                IpAddr::V4(address) => bytes.extend([4, length].iter().chain(&address.octets())),
                IpAddr::V6(address) => bytes.extend([16, length].iter().chain(&address.octets())),
            }
        }
        bytes
    }

    /// The inverse of [`Self::pack`]. `None` if the bytes are anything else.
    pub fn unpack(mut bytes: &[u8]) -> Option<Vec<Self>> {
        let mut prefixes = Vec::new();
        while !bytes.is_empty() {
            let (&[size, length], rest) = bytes.split_first_chunk::<2>()?;
            let (octets, rest) = rest.split_at_checked(size.into())?;
            let address = match <[u8; 4]>::try_from(octets) {
                Ok(octets) => IpAddr::from(Ipv4Addr::from(octets)),
                Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).into(),
            };
            prefixes.push(Self::new(address, length).ok()?);
            bytes = rest;
        }
        Some(prefixes)
    }
}

impl From<IpAddr> for Prefix {
    fn from(address: IpAddr) -> Self {
        let address = address.to_canonical();
        let (_, length) = number_of(address);
        Self { address, length }
    }
}

impl FromStr for Prefix {
    /// The rule that the text breaks, for users.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const RULE: &str = "must be an address or a prefix, such as 192.0.2.0/24 or 2001:db8::/32";
        let (address, length) = match text.split_once('/') {
            Some((address, length)) => (address, Some(length)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| RULE)?;
        let length = length.map_or(Ok(number_of(address).1), str::parse::<u8>);
        Self::new(address, length.map_err(|_| RULE)?)
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.length)
    }
}

/// An address as a number, and its bits.
fn number_of(address: IpAddr) -> (u128, u8) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

fn host_mask(bits: u8) -> u128 {
    u128::MAX.checked_shr(128 - u32::from(bits)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_lists_are_read_with_their_comments() {
        let text = "; a list\r\n192.0.2.0/24 ; SBL1\r\n\n# more\n 198.51.100.7\n::/0\n";
        let prefixes = Prefix::parse_lines(text).unwrap();
        let texts = Vec::from_iter(prefixes.iter().map(Prefix::to_string));
        assert_eq!(texts, ["192.0.2.0/24", "198.51.100.7/32", "::/0"]);
        assert_eq!(prefixes[0].numbers(), 0xc000_0200..=0xc000_02ff);
        assert_eq!(prefixes[2].numbers(), 0..=u128::MAX);
        let packed = Prefix::pack(prefixes.iter().copied());
        assert_eq!(Prefix::unpack(&packed), Some(prefixes));
        assert_eq!(Prefix::unpack(&packed[..packed.len() - 1]), None);
    }

    #[test]
    fn bad_line_is_named_with_its_rule() {
        for (entry, rule) in [
            ("192.0.2.1/24", "must not have bits set"),
            ("192.0.2.0/33", "at most 32"),
            ("192.0.2.0/", "must be an address or a prefix"),
            ("::ffff:192.0.2.1", "as an IPv4 address"),
            ("example.org", "must be an address or a prefix"),
        ] {
            let bad = Prefix::parse_lines(&format!("# first\n{entry}")).unwrap_err();
            assert_eq!(bad.number, 2);
            assert!(bad.problem.contains(rule), "{bad:?}");
        }
    }
}
