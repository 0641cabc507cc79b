//! Parses a line of shell into its lists, pipelines and compound commands. It expands and runs nothing.

use std::ops::Range;

use crate::import::crontab::words::{self, Token};

/// Deepest nesting of compound commands. It bounds the recursion.
const DEPTH_MAX: usize = 16;
/// The words that end the commands before them, if they stand where a command could begin.
const CLOSING_WORDS: [&str; 8] = [")", "}", "then", "elif", "else", "fi", "do", "done"];
const OPERATORS: [&str; 8] = [";", "&", "&&", "||", "|", "|&", "(", ")"];

/// Pipelines that are joined by `&&` and `||`, such as `cd /srv && pay`.
pub(super) struct List<'a> {
    pub(super) pipelines: Vec<Pipeline<'a>>,
    /// Whether the list ends with `&`.
    pub(super) is_background: bool,
}

pub(super) struct Pipeline<'a> {
    /// The operator before the pipeline: `&&` or `||`. Empty for the first one of a list.
    pub(super) operator: &'a str,
    pub(super) stages: Vec<Stage<'a>>,
}

/// One command of a pipeline.
pub(super) struct Stage<'a> {
    /// The operator before the command: `|` or `|&`. Empty for the first one of a pipeline.
    pub(super) operator: &'a str,
    /// The clauses of a compound command such as `if` or `( … )`. Empty for a simple command.
    pub(super) clauses: Vec<Clause<'a>>,
    /// A simple command's words and redirections, or a compound command's closing word and redirections.
    pub(super) parts: Vec<Part<'a>>,
}

/// A keyword with the commands that follow it, such as `then pay`.
pub(super) struct Clause<'a> {
    pub(super) keyword: &'a str,
    pub(super) text: &'a str,
    pub(super) lists: Vec<List<'a>>,
}

/// A word, a redirection or an operator.
#[derive(Clone)]
pub(super) struct Part<'a> {
    /// The part as it is written.
    pub(super) text: &'a str,
    /// A word's text without its quotes. `None` for a redirection or an operator.
    pub(super) word: Option<String>,
    span: Range<usize>,
}

/// Why a line cannot be parsed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParseError {
    /// A quote or a bracket is never closed, so the shell itself fails.
    Unterminated,
    /// The line has other syntax, such as `case` or a function.
    Unsupported,
}

impl Stage<'_> {
    /// The words of a simple command from its program on, without `!` and the variables before the program.
    pub(super) fn command(&self) -> Vec<&str> {
        if !self.clauses.is_empty() {
            return Vec::new();
        }
        let words = self.parts.iter().filter_map(|part| part.word.as_deref());
        words.skip_while(|word| *word == "!" || word.contains('=')).collect()
    }

    /// The file name of the program. Empty for a compound command, and for one that only sets variables.
    pub(super) fn program(&self) -> &str {
        self.command().first().copied().map_or("", file_name)
    }
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

pub(super) fn parse(line: &str) -> Result<Vec<List<'_>>, ParseError> {
    let mut parser = Parser {
        line,
        parts: split_into_parts(line)?,
        position: 0,
    };

    let lists = parser.lists(0)?;
    if parser.peek().is_empty() {
        Ok(lists)
    } else {
        Err(ParseError::Unsupported)
    }
}

fn split_into_parts(line: &str) -> Result<Vec<Part<'_>>, ParseError> {
    let mut parts: Vec<Part<'_>> = Vec::new();
    // Only a token that is never closed takes in the added space.
    for (token, span) in words::tokens(&format!("{line} ")) {
        let text = line.get(span.clone()).ok_or(ParseError::Unterminated)?;

        // Join the characters of `&&` and `|&`, and a whole test in `[[ … ]]`, where operators have other meanings.
        if let Some(previous) = parts.last_mut() {
            let joined = &line[previous.span.start..span.end];
            if joined == "((" {
                return Err(ParseError::Unsupported);
            }
            let is_in_test = previous.word.as_deref() == Some("[[") && !previous.text.ends_with(" ]]");
            if is_in_test || ["&&", "|&"].contains(&joined) {
                previous.text = joined;
                previous.span.end = span.end;
                continue;
            }
        }

        let word = if let Token::Word(word) = token {
            Some(word)
        } else {
            None
        };
        parts.push(Part { text, word, span });
    }
    Ok(parts)
}

struct Parser<'a> {
    line: &'a str,
    parts: Vec<Part<'a>>,
    position: usize,
}

impl<'a> Parser<'a> {
    /// The text of the next part. Empty at the end of the line.
    fn peek(&self) -> &'a str {
        self.parts.get(self.position).map_or("", |part| part.text)
    }

    /// Takes the next part if it is one of `wanted`.
    fn take(&mut self, wanted: &[&str]) -> Option<&'a str> {
        let next = self.peek();
        if !wanted.contains(&next) {
            return None;
        }
        self.position += 1;
        Some(next)
    }

    /// Parses lists up to the end of the line, or up to a word such as `fi`.
    fn lists(&mut self, depth: usize) -> Result<Vec<List<'a>>, ParseError> {
        let mut lists = Vec::new();
        while !self.peek().is_empty() && !CLOSING_WORDS.contains(&self.peek()) {
            let mut pipelines = vec![self.pipeline("", depth)?];
            while let Some(operator) = self.take(&["&&", "||"]) {
                pipelines.push(self.pipeline(operator, depth)?);
            }

            let is_background = self.take(&[";", "&"]) == Some("&");
            lists.push(List {
                pipelines,
                is_background,
            });
        }
        Ok(lists)
    }

    fn pipeline(&mut self, operator: &'a str, depth: usize) -> Result<Pipeline<'a>, ParseError> {
        let mut stages = vec![self.stage("", depth)?];
        while let Some(pipe) = self.take(&["|", "|&"]) {
            stages.push(self.stage(pipe, depth)?);
        }
        Ok(Pipeline { operator, stages })
    }

    fn stage(&mut self, operator: &'a str, depth: usize) -> Result<Stage<'a>, ParseError> {
        let first = self.peek();
        if depth > DEPTH_MAX || ["case", "function"].contains(&first) || first.ends_with("()") {
            return Err(ParseError::Unsupported);
        }

        let mut clauses = Vec::new();
        let mut parts = Vec::new();
        if let Some(opening) = self.take(&["(", "{", "if", "for", "while", "until"]) {
            clauses.push(self.clause(opening, depth)?);
            while let Some(keyword) = self.take(&["then", "elif", "else", "do"]) {
                clauses.push(self.clause(keyword, depth)?);
            }

            self.take(&[")", "}", "fi", "done"]).ok_or(ParseError::Unsupported)?;
            parts.push(self.parts[self.position - 1].clone());
        }

        while !self.peek().is_empty() && !OPERATORS.contains(&self.peek()) {
            // In `{ { a; } }`, the second brace closes the outer group.
            if !clauses.is_empty() && CLOSING_WORDS.contains(&self.peek()) {
                break;
            }
            parts.push(self.parts[self.position].clone());
            self.position += 1;
        }

        if parts.is_empty() || self.peek() == "(" {
            return Err(ParseError::Unsupported);
        }
        Ok(Stage {
            operator,
            clauses,
            parts,
        })
    }

    /// Parses the commands after `keyword`, which has just been taken.
    fn clause(&mut self, keyword: &'a str, depth: usize) -> Result<Clause<'a>, ParseError> {
        let start = self.parts[self.position - 1].span.end;
        let lists = self.lists(depth + 1)?;
        if lists.is_empty() {
            return Err(ParseError::Unsupported);
        }

        let end = self.parts[self.position - 1].span.end;
        Ok(Clause {
            keyword,
            text: self.line[start..end].trim_start(),
            lists,
        })
    }
}
