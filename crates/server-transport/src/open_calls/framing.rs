//! Finds the boundaries of gRPC messages in a body that arrives in arbitrary pieces.

/// A message starts with a flag, and its length in four bytes.
const PREFIX_BYTES: usize = 5;

/// The place within the current message.
#[derive(Default)]
pub(super) struct Framing {
    /// The bytes of the prefix that have passed. Zero between two messages.
    prefix_bytes: usize,
    /// The bytes of the content that have not passed yet. It is incomplete while the prefix is.
    remaining_bytes: usize,
}

impl Framing {
    /// Returns true if only whole messages have passed.
    pub(super) fn is_between_messages(&self) -> bool {
        self.prefix_bytes == 0
    }

    /// Passes the bytes up to the end of the current message, and returns their number.
    pub(super) fn pass_one(&mut self, data: &[u8]) -> usize {
        let mut passed = 0;
        while self.prefix_bytes < PREFIX_BYTES {
            let Some(&byte) = data.get(passed) else {
                return passed;
            };
            if self.prefix_bytes > 0 {
                self.remaining_bytes = (self.remaining_bytes << 8) | usize::from(byte);
            }
            self.prefix_bytes += 1;
            passed += 1;
        }

        let content_bytes = self.remaining_bytes.min(data.len() - passed);
        self.remaining_bytes -= content_bytes;
        if self.remaining_bytes == 0 {
            self.prefix_bytes = 0;
        }
        passed + content_bytes
    }

    /// Passes all bytes.
    pub(super) fn pass_all(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let passed = self.pass_one(data);
            data = &data[passed..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boundaries_are_found_wherever_the_body_is_split() {
        // An empty message, one of 257 bytes, and one of 2.
        let body = [
            &[0; 5][..],
            &[0, 0, 0, 1, 1],
            &[9; 257],
            &[0, 0, 0, 0, 2, 0, 0],
        ]
        .concat();
        let boundaries = [0, 5, 267, 274];
        for split in 0..body.len() {
            let mut framing = Framing::default();
            framing.pass_all(&body[..split]);
            assert_eq!(framing.is_between_messages(), boundaries.contains(&split));

            let end = split + framing.pass_one(&body[split..]);
            assert_eq!(Some(end), boundaries.into_iter().find(|at| *at > split));
            assert!(framing.is_between_messages());
        }
    }
}
