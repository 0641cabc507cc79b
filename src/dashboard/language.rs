//! The dashboard's translations. `zh.tsv` has one line per text on the pages.

use std::sync::LazyLock;

use xcron_types::language::{Catalog, Language, Phrase};

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("zh.tsv")));

/// The visitor's language, for translating the dashboard's texts. [`Language::t`] translates only the API's texts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Locale(pub(crate) Language);

impl Locale {
    pub(crate) fn t(self, english: &str) -> Phrase<'_> {
        CATALOG.translate(self.0, english)
    }

    pub(crate) fn tag(self) -> &'static str {
        self.0.tag()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_translation_has_the_placeholders_of_its_text() {
        assert_eq!(CATALOG.first_mismatch(), None);
    }
}
