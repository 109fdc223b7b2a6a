//! Emulates C string semantics for arguments that Redis passes to C functions.

/// Returns `text` up to its first NUL.
pub fn before_nul(text: &[u8]) -> &[u8] {
    let end = text.iter().position(|byte| *byte == 0);
    &text[..end.unwrap_or(text.len())]
}
