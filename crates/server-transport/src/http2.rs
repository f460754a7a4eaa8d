//! The HTTP/2 frames with which a node rejects a connection that it does not serve.

/// The HTTP/2 error code with which a node that requires TLS rejects a clear-text connection.
pub(crate) const INADEQUATE_SECURITY: u32 = 0xc;

/// Empty SETTINGS (RFC 9113, 6.5), the first frame of a server (3.4).
pub(crate) const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

/// Returns a GOAWAY frame (RFC 9113, 6.8) with an error code and a message, which gRPC clients show
/// in their errors.
pub(crate) fn go_away(code: u32, text: &str) -> Vec<u8> {
    const GOAWAY: u8 = 7;
    let length = u32::try_from(8 + text.len()).expect("a short text");
    let mut frame = length.to_be_bytes()[1..].to_vec();
    frame.extend_from_slice(&[GOAWAY, 0, 0, 0, 0, 0]);
    frame.extend_from_slice(&0u32.to_be_bytes());
    frame.extend_from_slice(&code.to_be_bytes());
    frame.extend_from_slice(text.as_bytes());
    frame
}
