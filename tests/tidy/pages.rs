//! Finds references in the pages to code that no longer exists, such as `` `raft/group.rs::Group` ``. Used by
//! `tests/tidy.rs`.

/// The references of a page without a target, as `page:line: name`. `code` has the path and the text of every file.
pub fn dead_references(page: &str, text: &str, code: &[(String, String)]) -> Vec<String> {
    let mut dead = Vec::new();
    for (at, line) in text.lines().enumerate() {
        // Every second part is between backticks.
        for quoted in line.split('`').skip(1).step_by(2) {
            let Some((file, rest)) = quoted.split_once(".rs") else {
                continue;
            };
            let is_path = |c: char| c.is_alphanumeric() || "/_.-".contains(c);
            if !file.chars().all(is_path) || rest.starts_with(is_path) {
                continue;
            }
            let (file, name) = (format!("{file}.rs"), rest.strip_prefix("::").unwrap_or_default());
            let name = name
                .split(|c: char| !c.is_alphanumeric() && c != '_')
                .next()
                .unwrap_or_default();
            let below = format!("/{file}");
            let mut named = code.iter().filter(|(path, _)| *path == file || path.ends_with(&below));
            let has_name = |text: &str| {
                text.split(|c: char| !c.is_alphanumeric() && c != '_')
                    .any(|word| word == name)
            };
            if !named.any(|(_, text)| name.is_empty() || has_name(text)) {
                dead.push(format!("{page}:{}: `{quoted}` is not there", at + 1));
            }
        }
    }
    dead
}

/// The links to a file or a heading that does not exist.
pub fn dead_links(pages: &[(String, String)], root: &std::path::Path) -> Vec<String> {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    let mut dead = Vec::new();
    for (page, text) in pages {
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://") && !link.contains(' ')) {
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let mut path = root.join(page);
            if !file.is_empty() {
                path.set_file_name(file);
            }
            let target = std::fs::read_to_string(&path).unwrap_or_default();
            let mut headings = target.lines().filter(|line| line.starts_with('#'));
            if !path.exists() || !(wanted.is_empty() || headings.any(|heading| anchor(heading) == wanted)) {
                dead.push(format!("{page}: {link}"));
            }
        }
    }
    dead
}
