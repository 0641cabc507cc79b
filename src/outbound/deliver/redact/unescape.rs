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

/// Decodes URL (`%2F`), JSON (`\u002F`, `\/`) and HTML (`&#47;`) escapes, even nested ones, so that a secret can be
/// found however it was escaped. Returns the decoded bytes, and the offset in `text` that each came from.
///
/// For example, `a%252Fb` becomes `a/b` with the offsets `[0, 1, 6]`.
pub(super) fn unescaped(text: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let mut plain = Vec::with_capacity(text.len());
    let mut offsets = Vec::with_capacity(text.len());

    for (offset, byte) in text.iter().enumerate() {
        plain.push(*byte);
        offsets.push(offset);

        // Decoding one escape may complete another. All decoded bytes get the offset of the escape's first byte.
        while let Some((length, decoded)) = last_escape(&plain) {
            let start = plain.len() - length;
            plain.splice(start.., decoded);
            offsets.truncate(start + 1);
            offsets.resize(plain.len(), offsets[start]);
        }
    }

    // Drop the remaining backslashes, as in JSON's `\/`, and turn `+` into the space that it means in a form.
    normalise_backslashes_and_plus(plain, offsets)
}

/// Drops backslashes and replaces `+` by a space, so that JSON's `a\/b` matches `a/b`, and a form's `a+b` matches
/// `a b`.
///
/// `offsets` has each byte's position in the original, escaped text. A byte after backslashes takes the position of the
/// first of them, so that they are redacted with it.
fn normalise_backslashes_and_plus(bytes: Vec<u8>, offsets: Vec<usize>) -> (Vec<u8>, Vec<usize>) {
    let mut kept_bytes = Vec::new();
    let mut kept_offsets = Vec::new();
    let mut first_backslash = None;

    for (byte, offset) in bytes.into_iter().zip(offsets) {
        if byte == b'\\' {
            first_backslash.get_or_insert(offset);
        } else {
            kept_bytes.push(if byte == b'+' { b' ' } else { byte });
            kept_offsets.push(first_backslash.take().unwrap_or(offset));
        }
    }

    (kept_bytes, kept_offsets)
}

/// If `text` ends with an escape sequence, returns its length and decoded bytes.
fn last_escape(text: &[u8]) -> Option<(usize, Vec<u8>)> {
    // Reads the hexadecimal digits between two distances from the end of the text.
    let hex_from_end = |from: usize, to: usize| parse_number(&text[text.len() - from..text.len() - to], 16);
    let escaped_byte = || u8::try_from(hex_from_end(2, 0)?).ok();

    let (length, code_point) = match text {
        // `%2F` and `\x2F` stand for one byte, and the other escapes for one character.
        [.., b'%', _, _] if escaped_byte().is_some() => return Some((3, vec![escaped_byte()?])),
        [.., b'\\', b'x', _, _] => return Some((4, vec![escaped_byte()?])),
        [.., b';'] => last_html_entity(text)?,
        [.., b'\\', b'u', _, _, _, _, b'\\', b'u', _, _, _, _] => {
            // A UTF-16 surrogate pair, such as `\ud83d\ude00`. Each half carries ten bits of the character. The first
            // half needs no range check: the caller has already decoded every `\uXXXX` that is not a surrogate.
            let high_surrogate = hex_from_end(10, 6)? & 0x3ff;
            let low_surrogate = hex_from_end(4, 0)? & 0x3ff;
            (12, 0x1_0000 + (high_surrogate << 10) + low_surrogate)
        }
        [.., b'\\', b'u', _, _, _, _] => (6, hex_from_end(4, 0)?),
        _ => return None,
    };

    let character = char::from_u32(code_point)?;
    Some((length, character.to_string().into_bytes()))
}

/// For a text that ends with `;`, returns the length and code point of the entity that ends there, such as `&#47;`.
fn last_html_entity(text: &[u8]) -> Option<(usize, u32)> {
    let mut backwards = text.iter().rev().take(ESCAPE_BYTES_MAX);
    let length = 1 + backwards.position(|byte| *byte == b'&')?;
    let content = &text[text.len() - length + 1..text.len() - 1];

    let code_point = match content {
        [b'#', b'x' | b'X', digits @ ..] => parse_number(digits, 16)?,
        [b'#', digits @ ..] => parse_number(digits, 10)?,
        name => {
            let (_, character) = NAMED.iter().find(|(known, _)| known.as_bytes() == name)?;
            u32::from(*character)
        }
    };
    Some((length, code_point))
}

fn parse_number(digits: &[u8], radix: u32) -> Option<u32> {
    let mut value = 0_u32;
    for digit in digits {
        let digit = char::from(*digit).to_digit(radix)?;
        value = value.checked_mul(radix)?.checked_add(digit)?;
    }
    Some(value)
}

/// Strips a possibly incomplete escape from the end of a truncated text. Searches for `u` rather than `\u`, because
/// [`unescaped`] has removed backslashes.
pub(super) fn without_open_escape(text: &[u8]) -> &[u8] {
    let open = text.iter().rev().take(6).rposition(|byte| b"%&u".contains(byte));
    &text[..text.len() - open.map_or(0, |after| after + 1)]
}
