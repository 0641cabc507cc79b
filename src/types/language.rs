//! Translations. The English text is the key of its translation, as with gettext.
//!
//! `language/zh.tsv` has the texts of explanations, and the dashboard has a catalog of its own. `tests/tidy` checks that no text is
//! missing. Logs and the API's errors are in English only.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::LazyLock;

static EXPLANATIONS: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("language/zh.tsv")));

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

    /// Translates a text of an explanation.
    pub fn t(self, english: &str) -> Phrase<'_> {
        EXPLANATIONS.translate(self, english)
    }
}

/// English texts and their Chinese translations.
#[derive(Debug)]
pub struct Catalog(BTreeMap<&'static str, &'static str>);

impl Catalog {
    /// The texts that [`Language::t`] translates.
    pub fn of_explanations() -> &'static Self {
        &EXPLANATIONS
    }

    /// Each line has a text, a tab and the translation. `{}` stands for the next value, and `{2}` for the second.
    pub fn parse(lines: &'static str) -> Self {
        Self(lines.lines().filter_map(|line| line.split_once('\t')).collect())
    }

    /// A text without a translation stays in English.
    pub fn translate<'a>(&self, language: Language, english: &'a str) -> Phrase<'a> {
        let pattern = match language {
            Language::English => english,
            Language::Chinese => self.0.get(english).copied().unwrap_or(english),
        };
        Phrase {
            pattern,
            values: Vec::new(),
        }
    }

    /// The Chinese for an English text that has its values already. The longest pattern that fits wins; without one, the text stays.
    pub fn retranslate(&self, text: &str) -> String {
        self.rewrite(text, str::to_owned).unwrap_or_else(|| text.to_owned())
    }

    /// Like [`Self::retranslate`], but passes each value through `convert`. `None` if no pattern fits.
    pub fn rewrite(&self, text: &str, convert: impl Fn(&str) -> String) -> Option<String> {
        let fitting = (self.0.keys()).filter_map(|pattern| Some((*pattern, values_in(text, pattern)?)));
        let (pattern, values) = fitting.max_by_key(|(pattern, _)| pattern.len())?;

        let translated = self.translate(Language::Chinese, pattern);
        Some(values.into_iter().map(convert).fold(translated, Phrase::with).into())
    }

    /// The first text whose translation drops or repeats a value.
    pub fn first_mismatch(&self) -> Option<&'static str> {
        // The first value shows whether a placeholder inside a value is left alone.
        let marks = ["<{}>", "<b>", "<c>", "<d>", "<e>"];
        self.0.keys().copied().find(|english| {
            let [expected, actual] = [Language::English, Language::Chinese].map(|language| {
                let text = marks
                    .iter()
                    .fold(self.translate(language, english), Phrase::with)
                    .to_string();
                marks.map(|mark| text.matches(mark).count())
            });
            expected != actual || expected.iter().sum::<usize>() != english.matches("{}").count()
        })
    }
}

/// What stands in `text` for each `{}` of the pattern, if it fits.
fn values_in<'t>(text: &'t str, pattern: &str) -> Option<Vec<&'t str>> {
    let mut pieces = pattern.split("{}").peekable();
    let (mut rest, mut values) = (text.strip_prefix(pieces.next()?)?, Vec::new());
    while let Some(piece) = pieces.next() {
        let value;
        (value, rest) = match pieces.peek() {
            Some(_) => rest.split_once(piece)?,
            None => (rest.strip_suffix(piece)?, ""),
        };
        values.push(value);
    }
    rest.is_empty().then_some(values)
}

/// A translated text, and the values for its placeholders.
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
    fn each_translation_has_the_placeholders_of_its_text() {
        assert_eq!(EXPLANATIONS.first_mismatch(), None);
    }

    #[test]
    fn a_translation_that_drops_a_value_is_a_mismatch() {
        let catalog = Catalog::parse("{} by {}\t{2} {1}\n{} of {}\t{1} {1}");
        assert_eq!(catalog.first_mismatch(), Some("{} of {}"));
    }
}
