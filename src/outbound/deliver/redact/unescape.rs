//! Decodes JSON, HTML and URL escapes, however they are nested. The result is only fit for comparison, because
//! backslashes are dropped and `+` becomes a space.

/// The longest escape: a surrogate pair.
const ESCAPE_BYTES_MAX: usize = 12;
const NAMED_ENTITIES: [(&str, char); 10] = [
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

/// Bytes derived from a source text, each with the position in that text that it came from.
#[derive(Default)]
pub(super) struct MappedText {
    pub(super) bytes: Vec<u8>,
    /// For each of the `bytes`, its offset in the source text.
    pub(super) source_offsets: Vec<usize>,
}

impl MappedText {
    /// Copies `text` unchanged.
    pub(super) fn verbatim(text: &[u8]) -> Self {
        Self {
            bytes: text.to_vec(),
            source_offsets: (0..text.len()).collect(),
        }
    }

    fn with_capacity(capacity: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(capacity),
            source_offsets: Vec::with_capacity(capacity),
        }
    }

    fn push(&mut self, byte: u8, source_offset: usize) {
        self.bytes.push(byte);
        self.source_offsets.push(source_offset);
    }

    /// Replaces the `escape` at the end of the text by its decoded bytes. They all get the offset of its first byte.
    fn replace_trailing_escape(&mut self, escape: Escape) {
        let start = self.bytes.len() - escape.length;
        let source_offset = self.source_offsets[start];

        self.bytes.splice(start.., escape.decoded);
        self.source_offsets.truncate(start + 1);
        self.source_offsets.resize(self.bytes.len(), source_offset);
    }
}

/// An escape sequence, such as `%2F`.
struct Escape {
    /// The number of bytes that the sequence takes in the text.
    length: usize,
    decoded: Vec<u8>,
}

impl Escape {
    /// An escape that stands for one byte. Returns `None` if a digit is not hexadecimal.
    fn of_byte(length: usize, hex_digits: [u8; 2]) -> Option<Self> {
        let byte = u8::try_from(parse_number(&hex_digits, 16)?).ok()?;
        Some(Self {
            length,
            decoded: vec![byte],
        })
    }

    /// An escape that stands for one character. Returns `None` if `code_point` is not a character.
    fn of_character(length: usize, code_point: u32) -> Option<Self> {
        let decoded = char::from_u32(code_point)?.to_string().into_bytes();
        Some(Self { length, decoded })
    }
}

/// Decodes URL (`%2F`), JSON (`\u002F`, `\/`) and HTML (`&#47;`) escapes, even nested ones, so that a secret can be
/// found however it was escaped.
///
/// For example, `a%252Fb` becomes `a/b` with the source offsets `[0, 1, 6]`.
pub(super) fn unescaped(text: &[u8]) -> MappedText {
    let mut decoded = MappedText::with_capacity(text.len());

    for (offset, byte) in text.iter().enumerate() {
        decoded.push(*byte, offset);

        // Decoding one escape may complete another, so repeat.
        while let Some(escape) = trailing_escape(&decoded.bytes) {
            decoded.replace_trailing_escape(escape);
        }
    }

    normalise_backslashes_and_plus(decoded)
}

/// Drops backslashes and replaces `+` by a space, so that JSON's `a\/b` matches `a/b`, and a form's `a+b` matches
/// `a b`.
fn normalise_backslashes_and_plus(text: MappedText) -> MappedText {
    let mut normalised = MappedText::default();
    let mut first_backslash_offset = None;

    for (byte, offset) in text.bytes.into_iter().zip(text.source_offsets) {
        if byte == b'\\' {
            first_backslash_offset.get_or_insert(offset);
        } else {
            // Each byte remembers its offset in the original text, where the redaction happens. In `a\/b`, the `/`
            // takes the offset of the backslash, so that both are redacted together.
            let source_offset = first_backslash_offset.take().unwrap_or(offset);
            normalised.push(if byte == b'+' { b' ' } else { byte }, source_offset);
        }
    }

    normalised
}

/// Decodes the escape sequence at the end of `text`. Returns `None` if there is none, or its digits are invalid.
///
/// The caller calls this after each byte that it appends, and replaces the escape at once.
fn trailing_escape(text: &[u8]) -> Option<Escape> {
    // Each `"...".len()` gives the length of the escape by an example of its kind.
    match *text {
        [.., b'%', d1, d2] => Escape::of_byte("%2F".len(), [d1, d2]),
        [.., b'\\', b'x', d1, d2] => Escape::of_byte(r"\x2F".len(), [d1, d2]),
        [.., b';'] => trailing_html_entity(text),
        // Two `\u` escapes in a row are a UTF-16 surrogate pair. Had the first been a whole character, the caller would
        // have replaced it already.
        [.., b'\\', b'u', h1, h2, h3, h4, b'\\', b'u', l1, l2, l3, l4] => {
            let high = parse_number(&[h1, h2, h3, h4], 16)?;
            let low = parse_number(&[l1, l2, l3, l4], 16)?;
            Escape::of_character(r"\ud83d\ude00".len(), combine_surrogates(high, low))
        }
        [.., b'\\', b'u', d1, d2, d3, d4] => {
            let code_point = parse_number(&[d1, d2, d3, d4], 16)?;
            Escape::of_character(r"\u002F".len(), code_point)
        }
        _ => None,
    }
}

/// Returns the code point of a UTF-16 surrogate pair. Each half carries ten bits of its distance from U+10000.
fn combine_surrogates(high: u32, low: u32) -> u32 {
    const TEN_BITS: u32 = 0x3ff;
    0x1_0000 + ((high & TEN_BITS) << 10) + (low & TEN_BITS)
}

/// Decodes the HTML entity at the end of `text`, such as `&#47;`, `&#x2F;` or `&sol;`. `text` must end with `;`.
fn trailing_html_entity(text: &[u8]) -> Option<Escape> {
    let tail = &text[text.len().saturating_sub(ESCAPE_BYTES_MAX)..];
    let ampersand = tail.iter().rposition(|byte| *byte == b'&')?;
    let entity = &tail[ampersand..];
    let between_delimiters = &entity[1..entity.len() - 1];

    let code_point = match between_delimiters {
        [b'#', b'x' | b'X', digits @ ..] => parse_number(digits, 16)?,
        [b'#', digits @ ..] => parse_number(digits, 10)?,
        name => {
            let (_, character) = NAMED_ENTITIES.iter().find(|(known, _)| known.as_bytes() == name)?;
            u32::from(*character)
        }
    };
    Escape::of_character(entity.len(), code_point)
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
