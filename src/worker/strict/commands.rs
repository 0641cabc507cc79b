//! Finds the simple commands of a line of shell, and how each is joined to the next. It expands and runs nothing.

use std::ops::Range;

use crate::words::{self, Token};

pub(super) const SHELLS: &str = "ash bash dash ksh sh zsh";
/// Programs besides shells that run the script after `-c`.
const SCRIPT_RUNNERS: &str = "flock runuser su";
const UNSUPPORTED: &str = "it has syntax that xcron does not follow, such as case, a function or $!";

pub(super) struct Word<'a> {
    /// The word as it is written, from the position `start` in its line.
    pub(super) text: &'a str,
    pub(super) start: usize,
    /// The word without its quotes.
    pub(super) value: String,
}

impl Word<'_> {
    /// Whether the shell expands nothing in the word.
    pub(super) fn is_literal(&self) -> bool {
        !self.text.contains(['$', '`']) || self.text == format!("'{}'", self.value.replace('\'', r"'\''"))
    }
}

/// A program with its arguments and redirections, or the head of a `for` loop.
#[derive(Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent facts about a command"
)]
pub(super) struct Command<'a> {
    pub(super) span: Range<usize>,
    pub(super) words: Vec<Word<'a>>,
    /// The last operator before the next command, such as `&&`. Empty if there is none.
    pub(super) next: &'a str,
    /// Whether the command runs whatever the exit code of the one before it, and is not in a pipeline with it.
    pub(super) starts_list: bool,
    /// Whether the command stands between `if` and `then`, or between `while` and `do`.
    pub(super) is_condition: bool,
    /// Whether the command's pipeline begins with `!`.
    pub(super) is_negated: bool,
    pub(super) is_background: bool,
    /// Whether the command has `&>`.
    pub(super) redirects_like_bash: bool,
}

impl<'a> Command<'a> {
    /// The command's words from its program on, without the variables before it.
    pub(super) fn arguments(&self) -> Vec<&str> {
        let values = self.words.iter().map(|word| word.value.as_str());
        values.skip_while(|word| word.contains('=')).collect()
    }

    /// The file name of the program. Empty for a command that only sets variables.
    pub(super) fn program(&self) -> &str {
        self.arguments().first().copied().map_or("", file_name)
    }

    pub(super) fn decides_next(&self) -> bool {
        self.is_condition || ["&&", "||"].contains(&self.next)
    }

    /// Finds the word that is the script of another shell, as in `flock LOCK -c SCRIPT`, and names that shell.
    pub(super) fn nested_script(&self) -> Option<(&Word<'a>, &str)> {
        // The programs, lock files and users so far.
        let mut operands: Vec<&str> = Vec::new();
        for (word, script) in self.words.iter().zip(self.words.iter().skip(1)) {
            let word = word.value.as_str();
            if has_switch(word, 'c') && !script.value.starts_with('-') {
                match operands[..] {
                    // The remote shell reads the words again.
                    ["ssh", ..] => return None,
                    [.., shell] if is_listed(SHELLS, shell) => return Some((script, shell)),
                    [.., runner, _] | [.., runner] | [.., runner, "sh" | "bash", _]
                        if is_listed(SCRIPT_RUNNERS, runner) =>
                    {
                        return Some((script, "sh"));
                    }
                    _ => {}
                }
            } else if !word.starts_with(|c: char| c == '-' || c.is_ascii_digit()) && word != "pipefail" {
                operands.push(file_name(word));
            }
        }
        None
    }

    /// Whether the command has begun with `[[`, within which operators have other meanings.
    fn is_open_test(&self) -> bool {
        self.program() == "[[" && self.words.iter().all(|word| word.text != "]]")
    }
}

pub(super) fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

/// Whether `word` is a group of one-letter switches, such as `-lc`, with `letter` among them.
pub(super) fn has_switch(word: &str, letter: char) -> bool {
    word.starts_with('-') && !word.starts_with("--") && word.contains(letter)
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the commands of `line`, and the position at which any comment begins. A line with an open quote has no
/// commands, because the shell refuses it.
pub(super) fn parse(line: &str) -> Result<(Vec<Command<'_>>, usize), &'static str> {
    // Only a token that is never closed takes in the added space.
    let tokens = words::tokens(&format!("{line} "));
    let end = tokens.last().map_or(0, |(_, span)| span.end);
    if end > line.len() {
        return Ok((Vec::new(), 0));
    }

    let mut parser = Parser::default();
    for (token, span) in tokens {
        parser.add(line, token, span)?;
    }
    Ok((parser.commands, end))
}

#[derive(Default)]
struct Parser<'a> {
    commands: Vec<Command<'a>>,
    /// The next command, as far as the keywords and operators before it describe it.
    upcoming: Command<'a>,
    position: Position,
    /// Whether a group is redirected to a file. If that fails, none of its commands runs, so none reports it.
    has_redirected_group: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    #[default]
    BeforeCommand,
    InCommand,
    /// After the end of a group, such as `)` or `done`.
    AfterGroup,
}

impl<'a> Parser<'a> {
    fn add(&mut self, line: &'a str, token: Token, span: Range<usize>) -> Result<(), &'static str> {
        let text = &line[span.clone()];
        let is_in_command = self.position == Position::InCommand;
        let is_in_test = is_in_command && self.commands.last().is_some_and(Command::is_open_test);
        let opens_group_late = is_in_command && !is_in_test && ["(", "{"].contains(&text);
        let defines_function = !is_in_command && text.contains("()") && !text.contains('=');
        // These variables would describe the code that reports a command, and not the command.
        let names_process = !text.contains('\'') && (text.contains("$!") || text.contains("PIPESTATUS"));
        if opens_group_late || defines_function || names_process || line[span.start..].starts_with("((") {
            return Err(UNSUPPORTED);
        }

        match token {
            Token::Separator | Token::OnFailure if is_in_test => {}
            Token::Separator | Token::OnFailure => self.add_operator(line, &span),
            Token::Redirection(_) if text.contains("<(") || text.contains(">(") => return Err(super::HIDDEN_WORK),
            Token::Redirection(_) if text.starts_with('7') => return Err("it uses descriptor 7"),
            Token::Redirection(target) if self.position == Position::AfterGroup => {
                self.has_redirected_group |= target != "/dev/null" && target.parse::<u8>().is_err();
            }
            Token::Redirection(_) => self.extend_command(span)?.redirects_like_bash |= text.starts_with("&>"),
            Token::Word(value) if value == text && text.contains('&') && !text.contains(['(', '`', '{']) => {
                return Err("the unquoted & cuts its URL short: quote the URL");
            }
            Token::Word(value) => {
                if is_in_command || !self.add_keyword(text)? {
                    let start = span.start;
                    self.extend_command(span)?.words.push(Word { text, start, value });
                }
            }
        }
        Ok(())
    }

    /// Takes note of a word at the start of a command. Returns whether it is a keyword.
    fn add_keyword(&mut self, word: &str) -> Result<bool, &'static str> {
        match word {
            "case" | "function" | "select" | "coproc" => return Err(UNSUPPORTED),
            "if" | "elif" | "while" | "until" => {
                self.upcoming.is_condition = true;
                self.upcoming.starts_list = true;
            }
            "then" | "do" => self.upcoming.is_condition = false,
            "!" => self.upcoming.is_negated = true,
            "{" | "else" | "}" | "fi" | "done" => {}
            _ => return Ok(false),
        }

        let ends_group = ["}", "fi", "done"].contains(&word);
        self.position = if ends_group {
            Position::AfterGroup
        } else {
            Position::BeforeCommand
        };
        Ok(true)
    }

    fn add_operator(&mut self, line: &'a str, span: &Range<usize>) {
        let text = &line[span.clone()];
        self.position = if text == ")" {
            Position::AfterGroup
        } else {
            Position::BeforeCommand
        };

        // `&&` and `|&` are two tokens each.
        let is_second_half = text == "&" && line[..span.start].ends_with(['&', '|']);
        let Some(last) = self.commands.last_mut() else { return };
        if is_second_half || ["(", ")"].contains(&text) {
            return;
        }

        last.next = if line[span.start..].starts_with("&&") {
            "&&"
        } else {
            text
        };
        last.is_background |= last.next == "&";
        self.upcoming.starts_list = [";", "&"].contains(&last.next);
        self.upcoming.is_negated &= last.next == "|";
    }

    /// Returns the current command, which now ends with `span`. Begins one if necessary.
    fn extend_command(&mut self, span: Range<usize>) -> Result<&mut Command<'a>, &'static str> {
        if self.position != Position::InCommand {
            if self.has_redirected_group && self.commands.last().is_some_and(|last| last.next != "&&") {
                return Err("further commands follow a group that is redirected to a file");
            }
            self.position = Position::InCommand;
            self.commands.push(Command {
                span: span.clone(),
                words: Vec::new(),
                ..self.upcoming
            });
        }

        let command = self.commands.last_mut().expect("one has begun");
        command.span.end = span.end;
        Ok(command)
    }
}
