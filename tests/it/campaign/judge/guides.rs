//! Extracts an operator's commands from the pages of the manual, so that the randomised tests that run them fail if the
//! manual's advice stops working.

const PAGES: [&str; 5] = [
    include_str!("../../../../doc/guides/clearing.md"),
    include_str!("../../../../doc/guides/orders.md"),
    include_str!("../../../../doc/guides/prices.md"),
    include_str!("../../../../doc/guides/failures.md"),
    include_str!("../../../../doc/guides/alerts.md"),
];

/// Splits a command line into its arguments, without the leading `xcron`. Drops `--wait`, because the test clock does
/// not advance while a command is waiting.
pub fn arguments(line: &str) -> Vec<String> {
    let words = line.split('\'').enumerate().flat_map(|(index, part)| {
        let is_quoted = index % 2 == 1;
        if is_quoted {
            vec![part]
        } else {
            part.split_whitespace().collect()
        }
    });
    words
        .skip(1)
        .filter(|word| *word != "--wait")
        .map(str::to_owned)
        .collect()
}

/// The first command in the manual that starts with `start`.
fn find(start: &str) -> Vec<String> {
    let rest = PAGES.iter().find_map(|page| Some(&page[page.find(start)?..]));
    let rest = rest.unwrap_or_else(|| panic!("the guides no longer have `{start}`"));
    arguments(rest.split(['`', '#', '\n']).next().unwrap_or(rest))
}

/// Finds the manual's command that begins with `start`, and substitutes `task` and `period`. The command must have the
/// form `task VERB ID`, followed by `--period LABEL` if a period is given.
fn adapt(start: &str, task: &str, period: Option<&str>) -> Vec<String> {
    let mut words = find(start);
    task.clone_into(&mut words[2]);
    if let Some(period) = period {
        period.clone_into(&mut words[4]);
    }
    words
}

/// Returns the manual's two commands that create an alert channel for the chat at `url`, and an alert rule. The rule
/// sends events instead of incidents, because the tests judge each event. It collects them into a digest for only a
/// second, so that the test need not wait long for alerts.
pub fn set_up_alerts(url: &str) -> [Vec<String>; 2] {
    let (mut channel, mut rule) = (find("xcron channel set trial "), find("xcron alert set trial "));
    url.clone_into(channel.iter_mut().find(|word| word.starts_with("http")).expect("a URL"));
    rule.retain(|word| word != "--incidents");
    rule.push("--digest=1s".to_owned());
    [channel, rule]
}

pub fn retry(task: &str, period: Option<&str>) -> Vec<String> {
    let start = period.map_or("xcron task retry ", |_| "xcron task run clearing --period ");
    adapt(start, task, period)
}

pub fn resolve(task: &str, period: Option<&str>) -> Vec<String> {
    let start = period.map_or(
        "xcron task resolve clearing --note ",
        |_| "xcron task resolve clearing --period ",
    );
    adapt(start, task, period)
}

/// Returns the manual's command that retries recent failures, without its label filter, so that it covers every task.
pub fn redrive() -> Vec<String> {
    let words = find("xcron task retry --since ").into_iter();
    words.take_while(|word| word != "--label").collect()
}

pub fn delete(task: &str) -> Vec<String> {
    adapt("xcron task delete order-1", task, None)
}
