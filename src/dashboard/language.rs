//! The dashboard's translations. `zh.tsv` has one line per text on the pages, and `problems.zh.tsv` one per clause of
//! the cluster's problem messages.

use std::sync::LazyLock;

use xcron_types::language::{Catalog, Language, Phrase};

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("zh.tsv")));
static PROBLEMS: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("problems.zh.tsv")));

/// The visitor's language, for translating the dashboard's texts. [`Language::t`] translates only the API's texts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Locale(pub(crate) Language);

impl Locale {
    pub(crate) fn t(self, english: &str) -> Phrase<'_> {
        CATALOG.translate(self.0, english)
    }

    /// Translates a cluster problem message clause by clause, because the API returns these only in English.
    pub(crate) fn problem(self, english: &str) -> String {
        if self.0 == Language::English {
            return english.to_owned();
        }
        let sentence = |text: &str| {
            text.split(": ")
                .map(|clause| PROBLEMS.retranslate(clause))
                .collect::<Vec<_>>()
                .join("：")
        };
        english.split(". ").map(|text| sentence(text) + "。").collect()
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
        assert_eq!([CATALOG.first_mismatch(), PROBLEMS.first_mismatch()], [None; 2]);
    }

    #[test]
    fn a_problem_of_the_cluster_is_translated_with_its_values() {
        let problem = "Degraded: 2 of 3 replicas in 5 of 64 groups. Restart node f5f10f16";
        let translated = Locale(Language::Chinese).problem(problem);
        assert_eq!(
            translated,
            "已降级：64 个组中有 5 个只有 2 个副本（应有 3 个）。请重启节点 f5f10f16。"
        );
    }
}
