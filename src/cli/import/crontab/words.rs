//! Splits a line of shell into simple commands and their words. It expands and runs nothing, and accepts any text.

use std::iter::Peekable;
use std::mem::take;
use std::str::Chars;

type Letters<'a> = Peekable<Chars<'a>>;

/// A program with its arguments, such as one stage of a pipeline.
#[derive(Debug, Default)]
pub(in crate::import) struct SimpleCommand {
    /// The command's words without their quotes. A substitution such as `$(date +%F)` stays within one word.
    pub(in crate::import) words: Vec<String>,
    /// The files and descriptors that the command's input and output are redirected to.
    pub(in crate::import) redirections: Vec<String>,
    /// Whether the command follows `||`, and so runs only after a failure.
    pub(super) is_fallback: bool,
}

/// Splits a line of shell into its simple commands, at operators such as `;`, `&&` and `|`. Nothing is expanded. The
/// last command may be empty.
pub(in crate::import) fn split(line: &str) -> Vec<SimpleCommand> {
    let mut letters = line.chars().peekable();
    let mut commands = Vec::new();
    let mut command = SimpleCommand::default();

    while let Some(&letter) = letters.peek() {
        match letter {
            '#' => break,
            ' ' | '\t' => {
                letters.next();
            }
            '<' | '>' => {
                // Skip the whole operator, such as `>>` or `>&`, and the spaces before its target.
                while letters.next_if(|next| "<>&| \t".contains(*next)).is_some() {}
                command.redirections.push(read_word(&mut letters));
            }
            ';' | '&' | '|' | '(' | ')' => {
                letters.next();
                // `&>` redirects output, and does not end the command.
                let is_redirection = letter == '&' && letters.peek() == Some(&'>');
                if !is_redirection && !command.words.is_empty() {
                    commands.push(take(&mut command));
                }

                // The command that follows `||` runs only after a failure.
                if letter == '|' && letters.peek() == Some(&'|') {
                    command.is_fallback = true;
                }
            }
            _ => {
                let word = read_word(&mut letters);
                // The 2 in `2>file` belongs to the redirection.
                let is_descriptor = word.parse::<u8>().is_ok() && matches!(letters.peek(), Some('<' | '>'));
                if !is_descriptor {
                    command.words.push(word);
                }
            }
        }
    }

    commands.push(command);
    commands
}

/// Reads one shell word, and removes its quotes and escapes. A substitution such as `$(date +%F)` is copied as it is.
fn read_word(letters: &mut Letters<'_>) -> String {
    let mut word = String::new();
    while !is_end_of_word(&word, letters.clone())
        && let Some(letter) = letters.next()
    {
        match letter {
            '\\' => word.extend(letters.next()),
            '\'' => word.extend(letters.by_ref().take_while(|next| *next != '\'')),
            '"' => read_double_quoted(letters, &mut word),
            '(' | '`' => copy_substitution(letter, letters, &mut word),
            '{' if word.ends_with('$') => copy_substitution(letter, letters, &mut word),
            _ => word.push(letter),
        }
    }
    word
}

fn is_end_of_word(word: &str, mut rest: Letters<'_>) -> bool {
    match rest.next() {
        // People forget to quote URLs. The rest of a query may be a token, and must not be taken for a program.
        Some('&') => !(rest.next().is_some_and(char::is_alphanumeric) && word.contains('?')),
        Some(letter) => " \t;|)<>".contains(letter),
        None => true,
    }
}

fn read_double_quoted(letters: &mut Letters<'_>, word: &mut String) {
    while let Some(letter) = letters.next() {
        match letter {
            '"' => return,
            '\\' => word.push(letters.next_if(|next| "\"\\$`".contains(*next)).unwrap_or('\\')),
            '`' => copy_substitution(letter, letters, word),
            '(' if word.ends_with('$') => copy_substitution(letter, letters, word),
            _ => word.push(letter),
        }
    }
}

/// Appends a shell substitution such as `$(date +%F)` to `word` unchanged, up to its closing bracket or backtick.
///
/// The caller has already consumed `opening` from `letters`. Brackets that are quoted or escaped are ordinary text.
fn copy_substitution(opening: char, letters: &mut Letters<'_>, word: &mut String) {
    let closing = match opening {
        '(' => ')',
        '{' => '}',
        backtick => backtick,
    };
    let mut depth = 1_usize;
    let mut open_quote = None;

    word.push(opening);
    while depth > 0
        && let Some(letter) = letters.next()
    {
        word.push(letter);
        match letter {
            // A backslash escapes the next character, except within single quotes.
            '\\' if open_quote != Some('\'') => word.extend(letters.next()),
            // Within quotes, only the closing quote matters.
            _ if open_quote == Some(letter) => open_quote = None,
            _ if open_quote.is_some() => {}
            // Outside quotes, track quotes and nested brackets.
            '\'' | '"' => open_quote = Some(letter),
            _ if letter == closing => depth -= 1,
            _ if letter == opening => depth += 1,
            _ => {}
        }
    }
}
