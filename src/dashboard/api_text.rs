//! Rewords the API's errors and notes for the pages. Templates pass each of them through [`Visit::say`].
//!
//! The API speaks English to programs: it names fields by their paths, and advises requests and flags. So
//! `api_text/advice.tsv` replaces advice that no page can follow, `api_text/zh.tsv` translates, and labels take the place
//! of paths. In both files `{}` stands for any text, which is looked up in turn. A text without a line stays as it is.

use std::sync::LazyLock;

use crate::visit::Visit;
use xcron_types::language::{Catalog, Language, Phrase};

static ADVICE: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("api_text/advice.tsv")));
static CHINESE: LazyLock<Catalog> = LazyLock::new(|| Catalog::parse(include_str!("api_text/zh.tsv")));

/// How deeply texts are looked up inside each other. Some quote the visitor's input, which could nest without end.
const NESTING_MAX: usize = 5;

/// Replaces advice for programs by advice for the pages, in English.
fn with_page_advice(text: &str) -> String {
    rewrite(&ADVICE, text, NESTING_MAX)
}

fn rewrite(catalog: &Catalog, text: &str, levels_left: usize) -> String {
    // A single word or a quotation is a name, or the visitor's own text.
    let is_literal = !text.contains(' ') || (text.starts_with('"') && text.ends_with('"'));
    if is_literal || levels_left == 0 {
        return text.to_owned();
    }

    let rewritten = catalog.rewrite(text, |value| rewrite(catalog, value, levels_left - 1));
    rewritten.unwrap_or_else(|| text.to_owned())
}

fn in_chinese(text: &str, levels_left: usize) -> String {
    // A write repeats some sentences of a task's explanation, but always in English.
    if levels_left > 0
        && text.ends_with('.')
        && let Some(sentence) = Catalog::of_explanations().rewrite(text, |value| in_chinese(value, levels_left - 1))
    {
        return sentence;
    }
    rewrite(&CHINESE, &without_flags(text), levels_left)
}

/// Removes the command line's flags, as in "set `owner` (--owner)".
fn without_flags(text: &str) -> String {
    let mut text = text.to_owned();
    for (opening, closing) in [(" (--", ")"), ("（--", "）")] {
        while let Some(start) = text.find(opening)
            && let Some(length) = text[start..].find(closing)
        {
            text.replace_range(start..start + length + closing.len(), "");
        }
    }
    text
}

impl Visit {
    /// Words an error or a note of the API for the visitor.
    pub(crate) fn say(&self, text: &str) -> String {
        let mut text = with_page_advice(text);
        if self.locale.0 == Language::Chinese {
            text = in_chinese(&text, NESTING_MAX);
        }
        self.times.localize_timestamps(&self.with_labels(&without_flags(&text)))
    }

    /// The path or the name of the field that the page's error is about.
    pub(crate) fn invalid_field(&self) -> Option<String> {
        let error = self.error()?;
        let detail = with_page_advice(&error.detail);
        let from_path = detail
            .trim_start_matches("invalid ")
            .trim_start_matches("the parameter ");

        match from_path.strip_prefix('`').and_then(|rest| rest.split_once('`')) {
            Some((path, _)) => Some(path.to_owned()),
            None => error.field.clone(),
        }
    }

    /// Whether the page's error is about this input of a template.
    pub(crate) fn is_invalid(&self, name: &str) -> bool {
        let Some(field) = self.invalid_field() else {
            return false;
        };
        field.rsplit('.').next() == Some(name)
    }

    /// Replaces each path in backticks by the label of its field, if the page has one.
    fn with_labels(&self, text: &str) -> String {
        let mut worded = String::new();
        let mut rest = text;
        while let Some((before, quoted)) = rest.split_once('`')
            && let Some((path, after)) = quoted.split_once('`')
        {
            worded.push_str(before);
            match self.label_of(path) {
                Some(label) => worded.extend(["“", &label, "”"]),
                None => worded.extend(["`", path, "`"]),
            }
            rest = after;
        }
        worded + rest
    }

    fn label_of(&self, path: &str) -> Option<String> {
        let mut labels = self.form_labels.get().into_iter().flatten();
        match labels.find(|(known, _)| *known == path) {
            Some((_, label)) => Some(label.clone()),
            None => self.label_in_template(path).map(String::from),
        }
    }

    /// The labels of the inputs that templates have without a `Form`.
    fn label_in_template(&self, name: &str) -> Option<Phrase<'static>> {
        Some(match name {
            "name" => self.t("Name"),
            "note" => self.t("Note"),
            "until" => self.t("Until"),
            "by" => self.t("Postpone by"),
            "body" => self.t("Body of this run"),
            "token" => self.t("Token"),
            "only" => self.t("Restrict to namespace"),
            "expires_in" => self.t("Expires in (optional)"),
            "valid_until" => self.t("Valid until"),
            "holidays" => self.t("Holidays"),
            "workdays" => self.t("Extra workdays"),
            "weekend" => self.t("Weekend"),
            "update.from" => self.t("Old URL prefix"),
            "update.to" => self.t("New URL prefix"),
            "send_secrets" => self.t("Send secret headers to the new host"),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_chinese(text: &str) -> String {
        super::in_chinese(text, NESTING_MAX)
    }

    #[test]
    fn each_translation_has_the_placeholders_of_its_text() {
        assert_eq!(CHINESE.first_mismatch(), None);
    }

    #[test]
    fn all_advice_is_translated() {
        for line in include_str!("api_text/advice.tsv").lines() {
            let (_, advice) = line.split_once('\t').expect("two columns");
            let advice = advice.replace("{2}", "{}").replace("{}", "1");
            assert!(!in_chinese(&advice).contains(" the "), "{advice}");
            assert_ne!(in_chinese(&advice), advice);
        }
    }

    #[test]
    fn nested_texts_are_translated_and_quotations_are_not() {
        assert_eq!(
            in_chinese("`digest` must be a duration from 1s to 1d"),
            "`digest`必须是 1s 到 1d 之间的时长"
        );
        assert!(in_chinese(r#"token "is required" not found"#).contains(r#""is required""#));
    }
}
