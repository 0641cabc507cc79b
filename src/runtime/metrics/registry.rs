//! Holds all visible metrics, and writes them as text.

use prometheus_client::encoding::text;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{self, Metric};

use crate::metrics::process::Process;
use crate::version;

pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// All visible metrics, in the order of their declarations.
#[derive(Debug)]
pub struct Registry {
    process: registry::Registry,
    /// Their names begin with `xcron_`.
    own: registry::Registry,
    /// The `HELP` and `TYPE` lines of each metric that was added.
    declarations: Vec<String>,
}

impl Default for Registry {
    /// Contains the figures of the process and the version of the program.
    fn default() -> Self {
        let mut process = registry::Registry::default();
        process.register_collector(Box::new(Process));
        let mut own = registry::Registry::with_prefix("xcron");
        let build = Info::new([
            ("version", version::VERSION),
            ("commit", version::commit().unwrap_or_default()),
            ("tzdata", version::tzdata()),
        ]);
        own.register("build", "Build information", build);
        Self {
            process,
            own,
            declarations: Vec::new(),
        }
    }
}

impl Registry {
    /// All metrics as text, in the format of [`CONTENT_TYPE`].
    pub fn encode(&self) -> String {
        let mut text = String::new();
        let whole = text::encode_registry(&mut text, &self.process).and_then(|()| text::encode(&mut text, &self.own));
        whole.expect("a String takes any text");
        text
    }

    /// Like [`Self::encode`], but for documentation: it also names the labelled metrics that have no series yet.
    pub fn encode_declarations(&self) -> String {
        let encoded = self.encode();
        let missing = self
            .declarations
            .iter()
            .filter(|lines| !encoded.contains(lines.as_str()));
        missing.map(String::as_str).collect::<String>() + &encoded
    }

    /// Adds a metric and returns it as the handle. The encoder adds a full stop to the help text.
    pub(super) fn add<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M {
        let help = help.trim();
        let help = help.strip_suffix('.').unwrap_or(help);
        self.own.register(name, help, metric.clone());

        let kind = metric.metric_type();
        let lines = format!("# HELP xcron_{name} {help}.\n# TYPE xcron_{name} {}\n", kind.as_str());
        self.declarations.push(lines);
        metric
    }
}
