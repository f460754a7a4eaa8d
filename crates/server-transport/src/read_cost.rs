//! What the bytes that a connection receives count towards the limit of a turn.
//!
//! The limit bounds the calls that one turn starts ([`crate::write_coalescing`]). The payload of a DATA
//! frame starts none, so it counts much less. Otherwise a busy node would read about one large append from
//! each connection and then process those. Any excess would wait in the sockets, where the overload
//! protection can neither see nor reject it.
//!
//! The bytes of HTTP/1 are not frames. Some may count as payload, which only makes a turn longer.

/// This many bytes of a DATA frame's payload count as one.
const DATA_BYTES_PER_COST: usize = 16;

/// The length of a client's preface (RFC 9113, 3.4).
const PREFACE_BYTES: usize = 24;
/// The length of a frame's header (RFC 9113, 4.1).
const HEADER_BYTES: usize = 9;
/// The type of a DATA frame.
const DATA: u8 = 0;
/// The flag of a frame with padding. Such a frame counts in full, because the padding is not part of a request.
const PADDED: u8 = 0x8;

/// Follows the frame boundaries in the bytes from an HTTP/2 client.
pub(crate) struct ReadCost {
    /// The part of the next header that has arrived.
    header: [u8; HEADER_BYTES],
    header_len: usize,
    /// The bytes that precede the next header.
    payload_left: usize,
    is_data: bool,
}

impl ReadCost {
    pub(crate) fn new() -> ReadCost {
        ReadCost {
            header: [0; HEADER_BYTES],
            header_len: 0,
            payload_left: PREFACE_BYTES,
            is_data: false,
        }
    }

    /// Returns the cost of the next bytes of the connection.
    pub(crate) fn charge(&mut self, bytes: &[u8]) -> usize {
        let mut data_bytes = 0;
        let mut rest = bytes;
        while let Some(first) = rest.first() {
            if self.payload_left == 0 {
                self.push_header_byte(*first);
                rest = &rest[1..];
                continue;
            }
            let payload = self.payload_left.min(rest.len());
            self.payload_left -= payload;
            rest = &rest[payload..];
            if self.is_data {
                data_bytes += payload;
            }
        }
        bytes.len() - data_bytes + data_bytes.div_ceil(DATA_BYTES_PER_COST)
    }

    fn push_header_byte(&mut self, byte: u8) {
        self.header[self.header_len] = byte;
        self.header_len += 1;
        if self.header_len == HEADER_BYTES {
            let [high, middle, low, kind, flags, ..] = self.header;
            self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.is_data = kind == DATA && flags & PADDED == 0;
            self.header_len = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: u8 = 1;

    /// Returns a frame whose payload looks like the headers of empty DATA frames.
    fn frame(kind: u8, length: u16) -> Vec<u8> {
        let [middle, low] = length.to_be_bytes();
        let mut frame = vec![0, middle, low, kind, 0, 0, 0, 0, 1];
        frame.resize(HEADER_BYTES + usize::from(length), 0);
        frame
    }

    #[test]
    fn padding_is_not_discounted() {
        let mut padded = frame(DATA, 257);
        padded[4] = PADDED;
        let mut cost = ReadCost::new();
        cost.charge(&[0; PREFACE_BYTES]);
        assert_eq!(cost.charge(&padded), padded.len());
    }

    #[test]
    fn only_the_payload_of_data_frames_is_discounted_wherever_a_read_ends() {
        let bytes = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(HEADERS, 300),
            frame(DATA, 1_600),
            frame(DATA, 0),
            frame(HEADERS, 40),
        ]
        .concat();
        let expected = bytes.len() - 1_500;
        for split in 0..=bytes.len() {
            let mut cost = ReadCost::new();
            let total = cost.charge(&bytes[..split]) + cost.charge(&bytes[split..]);
            assert!((expected..=expected + 1).contains(&total), "at {split}");
        }
    }
}
