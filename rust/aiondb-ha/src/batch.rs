//! Reads the writes of a `KvBatch`. Its text is base64. Each write in it is the length of the key, the key,
//! the length of the value plus one, and the value. Lengths are varints, and 0 for the second deletes the key.

use crate::RaftCommand;

/// Returns the writes in order, or `None` if the text is damaged or has none.
pub(crate) fn writes(text: &str) -> Option<Vec<RaftCommand>> {
    let raw = base64(text)?;
    let (mut rest, mut writes) = (raw.as_slice(), Vec::new());
    while writes.is_empty() || !rest.is_empty() {
        let length = varint(&mut rest)?;
        let key = take(&mut rest, length)?;
        let value = match varint(&mut rest)? {
            0 => None,
            length => Some(take(&mut rest, length - 1)?),
        };
        writes.push(RaftCommand::KvWrite { key, value });
    }
    Some(writes)
}

fn take(rest: &mut &[u8], length: usize) -> Option<Vec<u8>> {
    let taken = rest.get(..length)?.to_vec();
    *rest = &rest[length..];
    Some(taken)
}

fn varint(rest: &mut &[u8]) -> Option<usize> {
    const MAX_BYTES: usize = 4; // 256 MiB, far more than a command may have
    let last = rest.iter().take(MAX_BYTES).position(|byte| byte & 0x80 == 0)?;
    let bytes = take(rest, last + 1)?;
    let shortest = last == 0 || bytes[last] != 0;
    shortest.then(|| bytes.iter().rev().fold(0, |n, byte| n << 7 | usize::from(byte & 0x7f)))
}

/// Decodes padded base64.
pub(crate) fn base64(text: &str) -> Option<Vec<u8>> {
    const DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = text.trim_end_matches('=');
    let (mut raw, mut pending, mut bits) = (Vec::new(), 0, 0);
    for digit in digits.chars() {
        (pending, bits) = (pending << 6 | DIGITS.find(digit)?, bits + 6);
        if bits >= 8 {
            bits -= 8;
            raw.push((pending >> bits) as u8);
            pending &= (1 << bits) - 1;
        }
    }
    (pending == 0 && bits < 6 && text.len() - digits.len() == bits / 2).then_some(raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(key: &[u8], value: Option<&[u8]>) -> RaftCommand {
        RaftCommand::KvWrite { key: key.into(), value: value.map(Into::into) }
    }

    #[test]
    fn puts_deletes_and_long_values() {
        assert_eq!(writes("AWsCdg==").unwrap(), [write(b"k", Some(b"v"))]);
        assert_eq!(writes("AWEAAf8B").unwrap(), [write(b"a", None), write(&[255], Some(b""))]);
        assert_eq!(writes(&format!("AIIB{}", "A".repeat(172))).unwrap(), [write(b"", Some(&[0; 129]))]);
    }

    #[test]
    fn damage_is_refused() {
        for text in ["", "AWsCdg", "AWsCdh==", "AWsC", "AWs=", "AWsCdg===", "AW\nsCdg==", "gAAA", "////////", "é"] {
            assert_eq!(writes(text), None, "{text}");
        }
    }

    #[test]
    fn no_changed_character_gives_the_same_writes() {
        let good = "AWEAAf8BAWsCdg==";
        for (at, other) in (0..good.len()).flat_map(|at| ('\0'..='\u{ff}').map(move |c| (at, c))) {
            let text = format!("{}{other}{}", &good[..at], &good[at + 1..]);
            assert_eq!(writes(&text) == writes(good), text == good, "{text}");
        }
    }
}
