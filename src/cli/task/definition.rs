//! The flags that say what a task is, for `xcron task create` and `update`, as the JSON of the API.

use anyhow::{Context, bail};
use clap::builder::PossibleValuesParser;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

/// Stands for the body of the callback until the request is written. No argument of a command has a zero byte.
const BODY: &str = "\0";

#[derive(Debug, clap::Args)]
pub(super) struct Definition {
    #[command(flatten)]
    when: When,
    /// Time zone of the crontab line
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// End of a repeated task: it is not due at this instant or after it
    #[arg(long = "until", value_name = "INSTANT")]
    end_at: Option<String>,
    /// End a repeated task after this many due times
    #[arg(long = "times", value_name = "COUNT")]
    max_runs: Option<u32>,
    /// When a repeated task is not due: a crontab line, such as '* * 25 12 *', or two instants with a / between them; may be
    /// repeated
    #[arg(long = "exclude", value_name = "LINE|FROM/TO")]
    exclude: Vec<String>,
    /// Start each fire up to so much later, such as 30s; the id of the task decides how much
    #[arg(long, value_name = "TIME")]
    jitter: Option<String>,
    /// URL to which the callback is sent
    #[arg(long = "to", value_name = "URL")]
    url: Option<String>,
    /// Body of the callback: JSON
    #[arg(long, value_name = "JSON")]
    body: Option<String>,
    /// Method of the callback: POST, PUT, PATCH, DELETE, GET or HEAD
    #[arg(long, value_name = "METHOD")]
    method: Option<String>,
    /// A header of the callback, such as 'x-api-key: secret'; may be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// A header whose value is secret although its name does not tell, or the name of such a header; may be repeated
    #[arg(long = "secret-header", value_name = "NAME[: VALUE]")]
    secret_headers: Vec<String>,
    /// Longest time of an attempt, such as 30s
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// How often a failed fire is tried again: `none`, `quick` (seconds) or `patient` (a day)
    #[arg(long, value_name = "PRESET")]
    retry: Option<String>,
    /// A name for people
    #[arg(long)]
    name: Option<String>,
    /// A label to find the task by, such as team=billing; may be repeated
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<String>,
    /// Share the limits of callbacks with all tasks of this flow, instead of those with the same target
    #[arg(long, value_name = "NAME")]
    flow: Option<String>,
    /// Sign the callbacks with the secret of this name, which 'xcron secret NAME' prints
    #[arg(long, value_name = "NAME")]
    sign_with: Option<String>,
    /// URL that is told of the outcome of each fire
    #[arg(long, value_name = "URL")]
    on_result: Option<String>,
    /// Which outcomes it is told of: `delivered`, `failed` and `skipped`, with commas between them
    #[arg(long, value_name = "OUTCOMES", value_delimiter = ',')]
    on_result_when: Vec<String>,
    /// What becomes of a due time while an earlier fire of the task is not over: `allow`, `skip` or `queue_one`
    #[arg(long, value_name = "POLICY")]
    overlap: Option<String>,
    /// What becomes of due times that passed while no node could fire: `latest`, `skip` or `all`
    #[arg(long, value_name = "POLICY")]
    misfire: Option<String>,
    /// How long the outcomes of fires are kept, such as 30d
    #[arg(long, value_name = "TIME")]
    history: Option<String>,
    /// Deliver each callback at most once: never repeat one whose outcome is unknown
    #[arg(long)]
    at_most_once: bool,
}

/// The flags of a task that can be taken back, each with the place of its field.
const RESETS: [(&str, &[&str]); 11] = [
    ("flow", &["flow"]),
    ("name", &["name"]),
    ("label", &["labels"]),
    ("retry", &["retry"]),
    ("overlap", &["overlap"]),
    ("misfire", &["misfire"]),
    ("history", &["history"]),
    ("on-result", &["callback", "on_result"]),
    ("sign-with", &["callback", "sign_with"]),
    ("timeout", &["callback", "timeout"]),
    ("header", &["callback", "headers"]),
];

#[derive(Debug, clap::Args)]
pub(super) struct Resets {
    /// Take back what this flag has said, so that its default counts again; may be repeated
    #[arg(long = "reset", value_name = "FLAG", value_parser = PossibleValuesParser::new(RESETS.map(|(flag, _)| flag)))]
    flags: Vec<String>,
}

impl Resets {
    /// Adds a null for each field to `change`, which is a merge patch.
    pub(super) fn add_to(&self, change: &mut Map<String, Value>) -> anyhow::Result<()> {
        for (flag, place) in RESETS
            .iter()
            .filter(|(flag, _)| self.flags.iter().any(|named| named == flag))
        {
            let (field, parents) = place.split_last().expect("each field has a place");
            let mut object = &mut *change;
            for parent in parents {
                let inner = object.entry(*parent).or_insert_with(|| json!({}));
                object = inner.as_object_mut().expect("the parents of fields are objects");
            }
            if object.insert((*field).to_owned(), Value::Null).is_some() {
                bail!("--reset {flag} takes back what --{flag} says: leave one of them out");
            }
        }
        Ok(())
    }
}

/// When the task is due.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
struct When {
    /// A crontab line, such as '0 8 * * MON-FRI' ('xcron cron next' says when it fires); may be repeated, for a task that is due
    /// by each of them
    #[arg(long, value_name = "LINE")]
    cron: Vec<String>,
    /// An instant, such as 2027-01-01T08:00:00Z
    #[arg(long, value_name = "INSTANT")]
    at: Option<String>,
    /// A time from now, such as 30m or 1h30m
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// A time between two fires, such as 5m
    #[arg(long, value_name = "TIME")]
    every: Option<String>,
}

impl Definition {
    /// The given fields, as `POST` and `PATCH` of `/v1/tasks` take them. Those of an update may be a part of the schedule, for
    /// [`keep_rest`].
    pub(super) fn json(&self, is_update: bool) -> anyhow::Result<Map<String, Value>> {
        let mut task = Map::new();
        task.extend(
            self.schedule(is_update)?
                .map(|schedule| ("schedule".to_owned(), schedule)),
        );
        let callback = self.callback()?;
        if !callback.is_empty() {
            task.insert("callback".to_owned(), callback.into());
        }
        for (field, value) in [("name", &self.name), ("retry", &self.retry), ("flow", &self.flow)] {
            task.extend(value.as_ref().map(|value| (field.to_owned(), json!(value))));
        }
        let policy = |policy: &String| policy.replace('-', "_");
        let overlap = self.overlap.as_ref().map(|overlap| json!(policy(overlap)));
        let misfire = self
            .misfire
            .as_ref()
            .map(|misfire| json!({ "policy": policy(misfire) }));
        let history = self.history.as_ref().map(|history| json!({ "for": history }));
        for (field, value) in [("overlap", overlap), ("misfire", misfire), ("history", history)] {
            task.extend(value.map(|value| (field.to_owned(), value)));
        }
        let labels = pairs(&self.labels, '=', "--label", "name=value")?;
        task.extend(labels.map(|labels| ("labels".to_owned(), labels)));
        if self.at_most_once {
            task.insert("delivery".to_owned(), json!("at_most_once"));
        }
        Ok(task)
    }

    /// The text of a request with these fields. It has the body of the callback as the user wrote it.
    pub(super) fn text(&self, task: Map<String, Value>) -> String {
        let text = Value::from(task).to_string();
        text.replacen(&json!(BODY).to_string(), self.body.as_deref().unwrap_or_default(), 1)
    }

    /// `None` if no flag says when.
    fn schedule(&self, is_update: bool) -> anyhow::Result<Option<Value>> {
        let When { cron, at, after, every } = &self.when;
        let is_named = !cron.is_empty() || [at, after, every].into_iter().any(Option::is_some);
        let is_part = is_update && !is_named;
        if self.timezone.is_some() && cron.is_empty() && !is_part {
            bail!(
                "--timezone goes with --cron: write the offset of an instant into it, as in 2027-01-01T08:00:00+01:00"
            );
        }
        let is_bounded = self.end_at.is_some() || self.max_runs.is_some() || !self.exclude.is_empty();
        if is_bounded && cron.is_empty() && every.is_none() && !is_part {
            bail!("--until, --times and --exclude go with --cron and --every");
        }
        let crontab = |line: &String| match &self.timezone {
            Some(zone) => json!({ "cron": line, "timezone": zone }),
            None => json!({ "cron": line }),
        };
        let mut whole = match &cron[..] {
            [] => Map::new(),
            [line] => crontab(line).as_object().cloned().unwrap_or_default(),
            lines => Map::from_iter([("any".to_owned(), lines.iter().map(crontab).collect())]),
        };
        if !self.exclude.is_empty() {
            let listed = self.exclude.iter().map(|text| exclusion(text)).collect();
            whole.insert("exclude".to_owned(), listed);
        }
        let texts = [
            ("at", at),
            ("after", after),
            ("every", every),
            ("end_at", &self.end_at),
            ("jitter", &self.jitter),
        ];
        let texts = texts
            .into_iter()
            .filter_map(|(name, text)| Some((name, json!(text.as_ref()?))));
        if is_part {
            whole.extend(self.timezone.iter().map(|zone| ("timezone".to_owned(), json!(zone))));
        }
        let runs = self.max_runs.map(|runs| ("max_runs", json!(runs)));
        whole.extend(texts.chain(runs).map(|(name, value)| (name.to_owned(), value)));
        Ok((!whole.is_empty()).then(|| whole.into()))
    }

    fn callback(&self) -> anyhow::Result<Map<String, Value>> {
        let mut callback = Map::new();
        let method = self.method.as_ref().map(|method| method.to_uppercase());
        for (field, value) in [
            ("url", &self.url),
            ("method", &method),
            ("timeout", &self.timeout),
            ("sign_with", &self.sign_with),
        ] {
            callback.extend(value.as_ref().map(|value| (field.to_owned(), json!(value))));
        }
        if let Some(body) = &self.body {
            serde_json::from_str::<&RawValue>(body)
                .with_context(|| format!("--body {body:?} is no JSON, such as {{\"n\":1}}; quote it for the shell"))?;
            callback.insert("body".to_owned(), json!(BODY));
        }
        let mut on_result = Map::new();
        on_result.extend(self.on_result.as_ref().map(|url| ("url".to_owned(), json!(url))));
        if !self.on_result_when.is_empty() {
            on_result.insert("when".to_owned(), json!(self.on_result_when));
        }
        if !on_result.is_empty() {
            callback.insert("on_result".to_owned(), on_result.into());
        }
        let secrets = self.secret_headers.iter();
        if !self.secret_headers.is_empty() {
            let names = secrets.clone().map(|text| text.split(':').next().map(str::trim));
            callback.insert("secret_headers".to_owned(), names.collect());
        }
        let headers = self.headers.iter().chain(secrets.filter(|text| text.contains(':')));
        let headers = pairs(headers, ':', "--header", "'name: value'")?;
        callback.extend(headers.map(|headers| ("headers".to_owned(), headers)));
        Ok(callback)
    }
}

/// Fills in what the flags do not name from the stored schedule: the API replaces a schedule as a whole.
pub(super) fn keep_rest(new: &mut Value, old: &Value) {
    const KINDS: [&str; 5] = ["cron", "any", "every", "at", "after"];
    if KINDS.iter().all(|kind| new[*kind].is_null()) {
        let zone = new["timezone"].clone();
        for field in KINDS.into_iter().chain(["anchor", "timezone"]) {
            new[field] = old[field].clone();
        }
        if !zone.is_null() {
            let mut lines = new["any"].as_array_mut().into_iter().flatten();
            lines.by_ref().for_each(|line| line["timezone"] = zone.clone());
            if new["any"].is_null() {
                new["timezone"] = zone;
            }
        }
    }
    let is_repeated = |schedule: &Value| KINDS[..3].iter().any(|kind| !schedule[*kind].is_null());
    let mut kept = vec!["jitter"];
    if is_repeated(new) && is_repeated(old) {
        kept.extend(["start_at", "end_at", "max_runs", "exclude"]);
    }
    let old_zone = [&old["timezone"], &old["any"][0]["timezone"]]
        .into_iter()
        .find(|zone| !zone.is_null());
    let lines: Vec<&mut Value> = if new["any"].is_array() {
        new["any"].as_array_mut().into_iter().flatten().collect()
    } else {
        vec![&mut *new]
    };
    for line in lines
        .into_iter()
        .filter(|line| !line["cron"].is_null() && line["timezone"].is_null())
    {
        line["timezone"] = old_zone.cloned().unwrap_or_else(|| json!("UTC"));
    }
    for name in kept.into_iter().filter(|name| !old[*name].is_null()) {
        if new[name].is_null() {
            new[name] = old[name].clone();
        }
    }
}

/// A span if the text is `FROM/TO`, else a crontab line. A line has blanks, or is a macro.
fn exclusion(text: &str) -> Value {
    match text.split_once('/') {
        Some((from, to)) if !text.contains([' ', '\t']) => json!({ "from": from, "to": to }),
        _ => json!({ "cron": text }),
    }
}

/// An object of the names and values before and after `between`. `None` if there are none.
fn pairs<'t>(
    texts: impl IntoIterator<Item = &'t String>,
    between: char,
    flag: &str,
    form: &str,
) -> anyhow::Result<Option<Value>> {
    let mut pairs = Map::new();
    for text in texts {
        let (name, value) = text
            .split_once(between)
            .with_context(|| format!("{flag} {text:?} is not of the form {form}"))?;
        pairs.insert(name.trim().to_owned(), json!(value.trim()));
    }
    Ok((!pairs.is_empty()).then(|| pairs.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_keeps_the_rest_of_the_schedule() {
        let old = json!({"cron": "0 2 * * *", "timezone": "Europe/Berlin", "max_runs": 9, "jitter": "5m"});
        for (new, whole) in [
            (
                json!({"cron": "0 3 * * *"}),
                json!({"cron": "0 3 * * *", "timezone": "Europe/Berlin", "max_runs": 9, "jitter": "5m"}),
            ),
            (
                json!({"every": "1h", "max_runs": 2}),
                json!({"every": "1h", "max_runs": 2, "jitter": "5m"}),
            ),
            (json!({"after": "5s"}), json!({"after": "5s", "jitter": "5m"})),
            (
                json!({"timezone": "UTC", "max_runs": 2}),
                json!({"cron": "0 2 * * *", "timezone": "UTC", "max_runs": 2, "jitter": "5m"}),
            ),
            (
                json!({"any": [{"cron": "@daily"}, {"cron": "@hourly", "timezone": "UTC"}]}),
                json!({"any": [{"cron": "@daily", "timezone": "Europe/Berlin"}, {"cron": "@hourly", "timezone": "UTC"}],
                    "max_runs": 9, "jitter": "5m"}),
            ),
        ] {
            let mut merged = new.clone();
            keep_rest(&mut merged, &old);
            // A null counts as absent.
            merged
                .as_object_mut()
                .expect("an object")
                .retain(|_, value| !value.is_null());
            assert_eq!(merged, whole, "{new}");
        }
    }
}
