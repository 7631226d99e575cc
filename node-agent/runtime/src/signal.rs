//! The signal that asks a container to stop.

use fairlead_images::Image;
use k8s_openapi::api::core::v1::Container;
use nix::sys::signal::Signal;

/// The real-time signals that the C library leaves to programs.
const REAL_TIME_MIN: i32 = 34;
const REAL_TIME_MAX: i32 = 64;

/// What the pod says, else what the image says, else SIGTERM.
pub fn stop_signal(container: &Container, image: &Image) -> i32 {
    let lifecycle = container.lifecycle.as_ref();
    let text = lifecycle.and_then(|lifecycle| lifecycle.stop_signal.as_deref());
    text.or(image.config.stop_signal.as_deref())
        .and_then(parse)
        .unwrap_or(libc::SIGTERM)
}

/// A number, or a name in any case, with or without `SIG`.
fn parse(text: &str) -> Option<i32> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let real_time = |(prefix, base): (&str, i32)| match name.strip_prefix(prefix)? {
        "" => Some(base),
        offset => base.checked_add(offset.parse().ok()?),
    };
    let number = match name {
        "CLD" => libc::SIGCHLD,
        "IOT" => libc::SIGABRT,
        "POLL" => libc::SIGIO,
        _ => (name.parse().ok())
            .or_else(|| real_time(("RTMIN", REAL_TIME_MIN)))
            .or_else(|| real_time(("RTMAX", REAL_TIME_MAX)))
            .or_else(|| Some(format!("SIG{name}").parse::<Signal>().ok()? as i32))?,
    };
    (1..=REAL_TIME_MAX).contains(&number).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_signal_is_read() {
        for (text, expected) in [
            ("SIGQUIT", Some(3)),
            ("quit", Some(3)),
            ("28", Some(28)),
            ("SIGRTMIN+3", Some(37)),
            ("rtmax-1", Some(63)),
            ("SIGRTMIN", Some(34)),
            ("SIGPOLL", Some(29)),
            ("0", None),
            ("RTMAX+1", None),
            ("", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
