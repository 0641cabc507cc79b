//! Decodes JSON, HTML and URL escapes, however they are nested. The result is only fit for comparison, because
//! backslashes are dropped and `+` becomes a space.

/// The longest escape: a surrogate pair.
const ESCAPE_BYTES_MAX: usize = 12;
const NAMED: [(&str, char); 10] = [
    ("amp", '&'),
    ("lt", '<'),
    ("gt", '>'),
    ("quot", '"'),
    ("apos", '\''),
    ("sol", '/'),
    ("plus", '+'),
    ("equals", '='),
    ("colon", ':'),
    ("lowbar", '_'),
];

/// Returns the unescaped bytes, and the offset in `text` that each came from.
pub(super) fn unescaped(text: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let (mut plain, mut starts) = (Vec::with_capacity(text.len()), Vec::with_capacity(text.len()));
    for (at, byte) in text.iter().enumerate() {
        plain.push(*byte);
        starts.push(at);
        while let Some((length, meant)) = last_escape(&plain) {
            let from = plain.len() - length;
            plain.splice(from.., meant);
            starts.truncate(from + 1);
            starts.resize(plain.len(), starts[from]);
        }
    }
    let (mut kept, mut backslash) = ((Vec::new(), Vec::new()), None);
    for (byte, start) in plain.into_iter().zip(starts) {
        if byte == b'\\' {
            backslash = backslash.or(Some(start));
        } else {
            kept.0.push(if byte == b'+' { b' ' } else { byte });
            kept.1.push(backslash.take().unwrap_or(start));
        }
    }
    kept
}

/// If `text` ends with an escape sequence, returns its length and decoded bytes.
fn last_escape(text: &[u8]) -> Option<(usize, Vec<u8>)> {
    let number = |digits: &[u8], radix| {
        digits.iter().try_fold(0_u32, |sum, digit| {
            sum.checked_mul(radix)?.checked_add(char::from(*digit).to_digit(radix)?)
        })
    };
    let hex = |from: usize, to: usize| number(&text[text.len() - from..text.len() - to], 16);
    let (length, code) = match text {
        [.., b'%', _, _] if hex(2, 0).is_some() => return Some((3, vec![hex(2, 0)?.try_into().ok()?])),
        [.., b'\\', b'x', _, _] => return Some((4, vec![hex(2, 0)?.try_into().ok()?])),
        [.., b';'] => {
            let length = 1 + text
                .iter()
                .rev()
                .take(ESCAPE_BYTES_MAX)
                .position(|byte| *byte == b'&')?;
            match &text[text.len() - length + 1..text.len() - 1] {
                [b'#', b'x' | b'X', digits @ ..] => (length, number(digits, 16)?),
                [b'#', digits @ ..] => (length, number(digits, 10)?),
                name => (
                    length,
                    NAMED.iter().find(|(known, _)| known.as_bytes() == name)?.1.into(),
                ),
            }
        }
        [.., b'\\', b'u', _, _, _, _, b'\\', b'u', _, _, _, _] => {
            (12, 0x1_0000 + ((hex(10, 6)? & 0x3ff) << 10) + (hex(4, 0)? & 0x3ff))
        }
        [.., b'\\', b'u', _, _, _, _] => (6, hex(4, 0)?),
        _ => return None,
    };
    Some((length, char::from_u32(code)?.to_string().into_bytes()))
}

/// Strips a possibly incomplete escape from the end of a truncated text. Searches for `u` rather than `\u`, because
/// [`unescaped`] has removed backslashes.
pub(super) fn without_open_escape(text: &[u8]) -> &[u8] {
    let open = text.iter().rev().take(6).rposition(|byte| b"%&u".contains(byte));
    &text[..text.len() - open.map_or(0, |after| after + 1)]
}
