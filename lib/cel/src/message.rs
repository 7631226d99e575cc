//! Messages that expressions compute.

use serde_json::Value;

/// The longest result of a `messageExpression` that is used.
const MESSAGE_BYTES_MAX: usize = 5 << 10;

/// The result of a `messageExpression`, if it is one short line of text.
pub fn message_line(result: &Value) -> Option<&str> {
    let line = result.as_str()?.trim();
    (!line.is_empty() && line.len() <= MESSAGE_BYTES_MAX && !line.contains('\n')).then_some(line)
}
