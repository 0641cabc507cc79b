//! The languages of texts for people. The English text is the key of its translation, as with gettext.
//!
//! `language/zh.tsv` has a line for each text. `{}` stands for the next value, and `{2}` for the second. `tests/tidy` checks that no
//! text is missing there. Used by explanations and by the pages; errors and logs are in English only.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::LazyLock;

static CHINESE: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("language/zh.tsv").lines();
    lines.filter_map(|line| line.split_once('\t')).collect()
});

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    #[default]
    English,
    Chinese,
}

impl Language {
    /// Reads a language tag such as `zh-CN`. `None`: xcron does not have this language.
    pub fn of_tag(tag: &str) -> Option<Self> {
        let primary = tag.split(['-', ';']).next()?.trim();
        [Self::English, Self::Chinese]
            .into_iter()
            .find(|language| primary.eq_ignore_ascii_case(language.tag()))
    }

    pub fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh",
        }
    }

    /// Translates a text. One without a translation stays as it is.
    pub fn t(self, english: &str) -> Phrase<'_> {
        let pattern = match self {
            Self::English => english,
            Self::Chinese => CHINESE.get(english).copied().unwrap_or(english),
        };
        Phrase {
            pattern,
            values: Vec::new(),
        }
    }
}

/// A translated text, and the values for its gaps.
#[derive(Clone, Debug)]
pub struct Phrase<'a> {
    pattern: &'a str,
    values: Vec<String>,
}

impl Phrase<'_> {
    #[must_use]
    pub fn with(mut self, value: impl Display) -> Self {
        self.values.push(value.to_string());
        self
    }
}

impl Display for Phrase<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = self.pattern.split('{');
        f.write_str(parts.next().unwrap_or_default())?;
        for (next, part) in (1_usize..).zip(parts) {
            let filled = part.split_once('}').and_then(|(number, rest)| {
                let number = if number.is_empty() { next } else { number.parse().ok()? };
                Some((self.values.get(number.checked_sub(1)?)?.as_str(), rest))
            });
            let (value, rest) = filled.unwrap_or(("{", part));
            write!(f, "{value}{rest}")?;
        }
        Ok(())
    }
}

impl From<Phrase<'_>> for String {
    fn from(phrase: Phrase<'_>) -> Self {
        phrase.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_translation_has_the_values_of_its_text() {
        let marks = ["<{}>", "<b>", "<c>", "<d>", "<e>"];
        for english in CHINESE.keys() {
            let used = |language: Language| {
                let text = marks.iter().fold(language.t(english), Phrase::with).to_string();
                marks.map(|mark| text.matches(mark).count())
            };
            assert_eq!(used(Language::English), used(Language::Chinese), "{english}");
            assert_eq!(
                used(Language::English).iter().sum::<usize>(),
                english.matches("{}").count()
            );
        }
    }
}
