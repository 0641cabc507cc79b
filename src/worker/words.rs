//! Splits a line of shell into simple commands and their words. It expands and runs nothing, and accepts any text.

use std::iter::Peekable;
use std::mem::take;
use std::ops::Range;
use std::str::Chars;

type Letters<'a> = Peekable<Chars<'a>>;

/// A program with its arguments, such as one stage of a pipeline.
#[derive(Debug, Default)]
pub struct SimpleCommand {
    /// The command's words without their quotes. A substitution such as `$(date +%F)` stays within one word.
    pub words: Vec<String>,
    /// The files and descriptors that the command's input and output are redirected to.
    pub redirections: Vec<String>,
    /// Whether the command follows `||`, and so runs only after a failure.
    pub is_fallback: bool,
}

/// The smallest unit of a line of shell.
pub(crate) enum Token {
    Word(String),
    /// A redirection such as `2>> errors.log`, with its target.
    Redirection(String),
    /// The operator `||`. The command after it runs only if the one before it fails.
    OnFailure,
    /// Any other character between two commands: `;`, `&`, `|` or a parenthesis. `&&` counts as two separators.
    Separator,
}

/// Splits a line of shell into its simple commands, at operators such as `;`, `&&` and `|`. Nothing is expanded. The
/// last command may be empty.
pub fn split(line: &str) -> Vec<SimpleCommand> {
    let mut letters = line.chars().peekable();
    let mut commands = Vec::new();
    let mut current = SimpleCommand::default();

    while let Some(token) = read_token(&mut letters) {
        match token {
            Token::Word(word) => current.words.push(word),
            Token::Redirection(target) => current.redirections.push(target),
            Token::Separator => finish_command(&mut current, &mut commands),
            Token::OnFailure => {
                finish_command(&mut current, &mut commands);
                current.is_fallback = true;
            }
        }
    }

    commands.push(current);
    commands
}

/// Returns the tokens of a line, each with its position. The time grows with the square of the line's length.
pub(crate) fn tokens(line: &str) -> Vec<(Token, Range<usize>)> {
    let position = |rest: &Letters<'_>| line.len() - rest.clone().map(char::len_utf8).sum::<usize>();
    let mut letters = line.chars().peekable();
    let mut tokens = Vec::new();

    loop {
        skip_any_of(" \t", &mut letters);
        let start = position(&letters);
        let Some(token) = read_token(&mut letters) else {
            return tokens;
        };
        tokens.push((token, start..position(&letters)));
    }
}

/// Moves `current` into `commands`, and leaves an empty command in its place. Does nothing if it has no words yet.
fn finish_command(current: &mut SimpleCommand, commands: &mut Vec<SimpleCommand>) {
    if !current.words.is_empty() {
        commands.push(take(current));
    }
}

/// Reads the next token. Returns `None` at the end of the line, or at a comment.
fn read_token(letters: &mut Letters<'_>) -> Option<Token> {
    skip_any_of(" \t", letters);

    let mut lookahead = letters.clone();
    let first = lookahead.next()?;
    let second = lookahead.next();

    match (first, second) {
        ('#', _) => None,
        ('<' | '>', _) | ('&', Some('>')) => Some(read_redirection(letters)),
        ('|', Some('|')) => {
            letters.next();
            letters.next();
            Some(Token::OnFailure)
        }
        // `&&` is read as two separators, which has the same effect as one.
        (';' | '&' | '|' | '(' | ')', _) => {
            letters.next();
            Some(Token::Separator)
        }
        _ => Some(read_word_or_numbered_redirection(letters)),
    }
}

/// Reads a word. If that is the number of a file descriptor, like the 2 in `2>file`, reads its redirection instead.
fn read_word_or_numbered_redirection(letters: &mut Letters<'_>) -> Token {
    let word = read_word(letters);
    let is_descriptor = word.parse::<u8>().is_ok() && matches!(letters.peek(), Some('<' | '>'));
    if is_descriptor {
        read_redirection(letters)
    } else {
        Token::Word(word)
    }
}

/// Skips an operator such as `>>`, `>&` or `&>` and the spaces after it, and reads its target.
fn read_redirection(letters: &mut Letters<'_>) -> Token {
    skip_any_of("<>&| \t", letters);
    Token::Redirection(read_word(letters))
}

/// Advances `letters` to the first character that is not in `characters`.
fn skip_any_of(characters: &str, letters: &mut Letters<'_>) {
    while letters.next_if(|next| characters.contains(*next)).is_some() {}
}

/// Reads one shell word, and removes its quotes and escapes. A substitution such as `$(date +%F)` is copied as it is.
fn read_word(letters: &mut Letters<'_>) -> String {
    const DELIMITERS: &str = " \t;&|)<>";

    let mut word = String::new();
    while let Some(&letter) = letters.peek() {
        if DELIMITERS.contains(letter) && !is_ampersand_in_url(&word, letters.clone()) {
            break;
        }
        letters.next();

        match letter {
            '\\' => word.extend(letters.next()),
            '\'' => word.extend(letters.by_ref().take_while(|next| *next != '\'')),
            '"' => read_double_quoted(letters, &mut word),
            // Within a word, `(` is never plain text. It always opens a group, as in `$(date)` or `files=(a b)`.
            '(' | '`' => copy_substitution(letter, letters, &mut word),
            // A brace is plain text, unless it opens a variable such as `${HOME}`.
            '{' if word.ends_with('$') => copy_substitution(letter, letters, &mut word),
            _ => word.push(letter),
        }
    }
    word
}

/// Whether `rest` starts with an `&` that continues the URL in `word_so_far`, as in `https://host/?a=1&token=2`.
///
/// People forget to quote such URLs. The rest of the query may be a secret, and must not be taken for a program.
fn is_ampersand_in_url(word_so_far: &str, mut rest: Letters<'_>) -> bool {
    let starts_parameter = rest.next() == Some('&') && rest.next().is_some_and(char::is_alphanumeric);
    starts_parameter && word_so_far.contains('?')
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
