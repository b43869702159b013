//! Byte templates with placeholders for the key. All keys have the same length, so the output length is known in
//! advance.

/// The placeholder for the key in a path, a header or a body.
pub(super) const KEY: &str = "{key}";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template {
    /// The literal parts. The key is written between each adjacent pair.
    pieces: Vec<Box<[u8]>>,
}

impl Template {
    pub(super) fn new(bytes: &[u8]) -> Self {
        let (mut pieces, mut from, mut at) = (Vec::new(), 0, 0);
        while let Some(open) = bytes[at..].iter().position(|byte| *byte == b'{') {
            at += open;
            if bytes[at..].starts_with(KEY.as_bytes()) {
                pieces.push(bytes[from..at].into());
                at += KEY.len();
                from = at;
            } else {
                at += 1;
            }
        }
        pieces.push(bytes[from..].into());
        Self { pieces }
    }

    /// A template that is written unchanged, even if it contains the placeholder.
    pub(super) fn literal(bytes: &[u8]) -> Self {
        Self { pieces: vec![bytes.into()] }
    }

    pub(super) fn len(&self, key_size: usize) -> usize {
        self.pieces.iter().map(|piece| piece.len()).sum::<usize>() + (self.pieces.len() - 1) * key_size
    }

    #[inline]
    pub(super) fn write(&self, into: &mut Vec<u8>, key: &[u8]) {
        for (index, piece) in self.pieces.iter().enumerate() {
            if index > 0 {
                into.extend_from_slice(key);
            }
            into.extend_from_slice(piece);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_in_arbitrary_bytes() {
        for (text, expected) in [
            (&b"<{key}>{key}"[..], &b"<k1>k1"[..]),
            (b"{{key}}{ke", b"{k1}{ke"),
            (b"\xff\0{", b"\xff\0{"),
            (b"", b""),
        ] {
            let (template, mut written) = (Template::new(text), Vec::new());
            template.write(&mut written, b"k1");
            assert_eq!((written.as_slice(), written.len()), (expected, template.len(2)));
        }
    }
}
