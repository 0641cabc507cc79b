//! Finds circular dependencies between files, by the names that they import.
//!
//! A name belongs to the file that defines it, even if another file re-exports it. A module's own file and the files below it
//! may depend on each other, except in `core`. Tests do not count. Used by `tests/tidy.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use crate::code::{self, PathAt};

/// The path of a module in its crate.
type Module = Vec<String>;

/// The names in one file.
struct Source {
    path: String,
    defined: BTreeSet<String>,
    /// Paths in its code, except those that it only re-exports.
    paths: Vec<Vec<String>>,
    /// Re-exported names, and imported modules by the last part of their path.
    uses: BTreeMap<String, Vec<String>>,
}

/// The files of one crate.
pub struct Sources(BTreeMap<Module, Source>);

impl Sources {
    /// Reads the files below `root`, given as path and text.
    pub fn new<'a>(root: &str, files: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let inside = files.filter_map(|(path, text)| Some((path, path.strip_prefix(root)?, text)));
        let product = inside.filter(|(_, relative, _)| !relative.contains("tests") && !relative.contains("testing"));
        Self(
            product
                .map(|(path, relative, text)| (module(relative), read(path, text)))
                .collect(),
        )
    }

    /// The circles between files: for each, its dependencies.
    pub fn circles(&self) -> Vec<Vec<String>> {
        self.circles_in(&self.0.keys().map(|from| (from, self.needs(from))).collect())
    }

    /// Like [`Self::circles`], but also counts the dependencies between a module's own file and the files below it.
    pub fn circles_with_parents(&self) -> Vec<Vec<String>> {
        self.circles_in(&self.0.keys().map(|from| (from, self.all_needs(from))).collect())
    }

    /// The circles between top-level modules, each taken together with the files below it.
    pub fn module_circles(&self) -> Vec<Vec<String>> {
        let top = |module: &Module| Some(self.0.get_key_value(module.get(..1)?)?.0);
        let mut needs: BTreeMap<&Module, BTreeSet<&Module>> = BTreeMap::new();
        for (file, from) in self.0.keys().filter_map(|file| Some((file, top(file)?))) {
            let others = self.needs(file).into_iter().filter_map(top).filter(|to| *to != from);
            needs.entry(from).or_default().extend(others);
        }
        self.circles_in(&needs)
    }

    fn circles_in(&self, needs: &BTreeMap<&Module, BTreeSet<&Module>>) -> Vec<Vec<String>> {
        let reach: BTreeMap<&Module, BTreeSet<&Module>> =
            needs.keys().map(|from| (*from, reached(from, needs))).collect();
        let mut circles: BTreeSet<BTreeSet<&Module>> = BTreeSet::new();
        for (from, reached) in &reach {
            let back = reached.iter().filter(|to| reach[*to].contains(from));
            circles.extend(Some(back.copied().collect()).filter(|circle: &BTreeSet<_>| circle.len() > 1));
        }
        let path = |module: &Module| self.0[module].path.clone();
        let arrows = |circle: &BTreeSet<&Module>| {
            let inside = circle
                .iter()
                .flat_map(|from| needs[*from].intersection(circle).map(|to| (*from, *to)));
            inside
                .map(|(from, to)| format!("{} needs {}", path(from), path(to)))
                .collect()
        };
        circles.iter().map(arrows).collect()
    }

    /// The modules that `from` depends on, except those above and below it.
    fn needs(&self, from: &Module) -> BTreeSet<&Module> {
        let mut needs = self.all_needs(from);
        needs.retain(|to| !to.starts_with(from) && !from.starts_with(to));
        needs
    }

    fn all_needs(&self, from: &Module) -> BTreeSet<&Module> {
        let paths = self.0[from].paths.iter();
        let definers = paths.filter_map(|path| self.definer(from, path, 0));
        definers.filter(|to| *to != from).collect()
    }

    /// The module that defines the name of a path, as seen from `from`.
    fn definer(&self, from: &Module, path: &[String], depth: usize) -> Option<&Module> {
        let (mut at, rest) = self.start(from, path)?;
        for (place, part) in rest.iter().enumerate() {
            let below = [&at[..], std::slice::from_ref(part)].concat();
            if self.0.contains_key(&below) {
                at = below;
                continue;
            }
            let (module, source) = self.0.get_key_value(&at)?;
            // An imported name is defined elsewhere, even if a method here has the same name.
            let is_defined = source.defined.contains(part) && !source.uses.contains_key(part);
            if is_defined || depth > 8 {
                return Some(module);
            }
            let passed_on = source.uses.get(part)?;
            let further = [&passed_on[..], &rest[place + 1..]].concat();
            return self.definer(&at, &further, depth + 1);
        }
        None
    }

    /// The module where a path begins, and the rest of the path.
    fn start<'p>(&self, from: &Module, path: &'p [String]) -> Option<(Module, &'p [String])> {
        let (first, mut rest) = path.split_first()?;
        let mut at = match first.as_str() {
            "crate" => Module::new(),
            "self" => from.clone(),
            "super" => from.split_last()?.1.to_vec(),
            name => {
                let below = [&from[..], std::slice::from_ref(first)].concat();
                if self.0.contains_key(&below) {
                    return Some((below, rest));
                }
                let used = self.0[from].uses.get(name).filter(|used| used[0] != name)?;
                let (mut at, parts) = self.start(from, used)?;
                at.extend_from_slice(parts);
                return self.0.contains_key(&at).then_some((at, rest));
            }
        };
        while rest.first().is_some_and(|part| part == "super") {
            at.pop()?;
            rest = &rest[1..];
        }
        Some((at, rest))
    }
}

fn reached<'m>(from: &'m Module, needs: &BTreeMap<&'m Module, BTreeSet<&'m Module>>) -> BTreeSet<&'m Module> {
    let (mut found, mut next) = (BTreeSet::new(), VecDeque::from([from]));
    while let Some(at) = next.pop_front() {
        next.extend(needs[at].iter().filter(|to| found.insert(**to)));
    }
    found
}

/// The module of a file: `core/task.rs` is `core::task`.
fn module(relative: &str) -> Module {
    let path = Path::new(relative).with_extension("");
    let parts = path.iter().map(|part| part.to_string_lossy().into_owned());
    parts.filter(|part| !matches!(part.as_str(), "lib" | "main")).collect()
}

fn read(path: &str, text: &str) -> Source {
    let code = code::without_tests(&code::without_comments_and_literals(text));
    let defines = ["struct", "enum", "trait", "type", "const", "static", "fn"];
    let words: Vec<&str> = words(&code).collect();
    let defined = words
        .windows(2)
        .filter(|pair| defines.contains(&pair[0]))
        .map(|pair| pair[1].to_owned());
    let used: Vec<PathAt> = code::uses(&code);
    let last = |(_, path): PathAt| Some((path.last()?.clone(), path));
    Source {
        path: path.to_owned(),
        defined: defined.collect(),
        paths: needed_paths(&code),
        uses: used.into_iter().filter_map(last).collect(),
    }
}

/// The paths that the code depends on. A re-export counts only if the rest of the code mentions its name.
fn needed_paths(code: &str) -> Vec<Vec<String>> {
    let mut re_exports = String::new();
    let mut rest = String::new();
    let mut is_re_export = false;
    for line in code.split_inclusive('\n') {
        is_re_export |= line.trim_start().starts_with("pub") && line.contains(" use ");
        if is_re_export {
            re_exports.push_str(line);
            is_re_export = !line.contains(';');
        } else {
            rest.push_str(line);
        }
    }

    let mentioned: BTreeSet<&str> = words(&rest).collect();
    let is_used = |name: &String| {
        // A field may have the name of a function, so only a call counts.
        let is_function = name.starts_with(char::is_lowercase);
        mentioned.contains(name.as_str()) && (!is_function || rest.contains(&format!("{name}(")))
    };

    let mut paths = code::uses(&re_exports);
    paths.retain(|(_, path)| path.last().is_some_and(is_used));
    paths.extend(code::paths(&rest));
    paths.into_iter().map(|(_, path)| path).collect()
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}
