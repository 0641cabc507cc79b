//! Sends requests and attempts as spans to an OpenTelemetry collector. Only with the feature `otel`.
//!
//! Each is one event of the target `xcron::spans`, at its end. The ids are not drawn here: those of an attempt are the ones that its
//! receiver has got in `traceparent`. Spans that the collector does not take in time are dropped.

use std::fmt::Debug;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

use crate::tls;
use xcron_runtime::clock::{Clock, SystemClock};

const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

static PROCESSOR: OnceLock<BatchSpanProcessor> = OnceLock::new();

struct Spans(&'static BatchSpanProcessor, SystemClock);

pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> anyhow::Result<impl Layer<S>> {
    tls::install_provider();
    let mut processor = BatchSpanProcessor::builder(SpanExporter::builder().with_http().build()?).build();
    let name = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| "xcron".to_owned());
    processor.set_resource(&Resource::builder().with_service_name(name).build());
    let spans = Spans(PROCESSOR.get_or_init(|| processor), SystemClock::default());
    Ok(spans.with_filter(Targets::new().with_target("xcron::spans", Level::DEBUG)))
}

pub(super) fn flush() {
    drop(
        PROCESSOR
            .get()
            .map(|processor| processor.shutdown_with_timeout(FLUSH_TIMEOUT)),
    );
}

impl<S: Subscriber> Layer<S> for Spans {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            fields.push((field.name(), format!("{value:?}").trim_matches('"').to_owned()));
        });
        if let Some(span) = span(fields, self.1.wall_ms()) {
            self.0.on_end(span);
        }
    }
}

/// `None` if the client has asked not to record it.
fn span(mut fields: Vec<(&'static str, String)>, now_ms: u64) -> Option<SpanData> {
    let request = fields
        .iter()
        .find(|(name, _)| *name == "request")
        .map(|(_, id)| id.replace('-', ""));
    let mut take = |wanted| {
        fields
            .extract_if(.., |(name, _)| *name == wanted)
            .next()
            .map(|(_, value)| value)
    };
    let told = take("traceparent").as_deref().and_then(traceparent);
    let (span_kind, trace, own, parent_span_id) = match (request, told) {
        (_, Some((.., false))) | (None, None) => return None,
        (None, Some((trace, own, _))) => (SpanKind::Client, trace, own, SpanId::INVALID),
        (Some(id), told) => {
            let (trace, parent, _) = told.unwrap_or((TraceId::from_hex(&id).ok()?, SpanId::INVALID, true));
            (SpanKind::Server, trace, SpanId::from_hex(id.get(16..)?).ok()?, parent)
        }
    };
    let end_time = UNIX_EPOCH + Duration::from_millis(now_ms);
    Some(SpanData {
        span_context: SpanContext::new(trace, own, TraceFlags::SAMPLED, false, TraceState::NONE),
        parent_span_is_remote: parent_span_id != SpanId::INVALID,
        parent_span_id,
        span_kind,
        name: take("message")?.into(),
        start_time: end_time - Duration::from_micros(take("took_us")?.parse().ok()?),
        end_time,
        status: if take("failed")? == "true" {
            Status::error("")
        } else {
            Status::Unset
        },
        attributes: fields
            .into_iter()
            .map(|(name, value)| KeyValue::new(format!("xcron.{name}"), value))
            .collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        instrumentation_scope: InstrumentationScope::builder("xcron").build(),
    })
}

/// Trace, span, and whether it is sampled.
fn traceparent(text: &str) -> Option<(TraceId, SpanId, bool)> {
    let mut parts = text.strip_prefix("00-")?.split('-');
    let (trace, span) = (
        TraceId::from_hex(parts.next()?).ok()?,
        SpanId::from_hex(parts.next()?).ok()?,
    );
    let flags = u8::from_str_radix(parts.next()?, 16).ok()?;
    (trace != TraceId::INVALID).then_some((trace, span, flags & 1 == 1))
}
