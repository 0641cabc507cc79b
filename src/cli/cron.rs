//! `xcron cron`: previews the run times of a cron expression. It needs no node.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Subcommand;
use serde_json::json;

use crate::output::Format;
use crate::{EXIT_USAGE, unless_closed};
use xcron_runtime::clock::Clock;
use xcron_schedule::{LocalClock, Seed, Series, other_meanings};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::instant::{Written, read_instant, rfc3339_ms};
use xcron_types::language::Language;
use xcron_types::task::Dialect;

/// Most instants that one call prints.
const COUNT_MAX: u32 = 10_000;

/// Arguments of `xcron cron`.
#[derive(Debug, clap::Args)]
pub struct CronArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the next run times of a cron expression; exits with 2 if it is invalid or never runs
    #[command(after_help = EXAMPLES)]
    Next(NextArgs),
}

/// Arguments of `xcron cron next`.
#[derive(Debug, clap::Args)]
pub struct NextArgs {
    /// Cron expression, in quotes: [second] minute hour day-of-month month day-of-week, or a macro such as @daily
    #[arg(value_name = "EXPR")]
    expression: String,
    /// IANA time zone of the expression; a TZ= prefix in the expression overrides it
    #[arg(long = "tz", value_name = "ZONE", default_value = "UTC")]
    timezone: String,
    /// Whose rules the expression follows: `linux`, `quartz`, `spring` or `aws`
    #[arg(long, default_value = "linux")]
    dialect: Dialect,
    /// Task id, which determines the value of ~
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Namespace of that task [default: default]
    #[arg(long, value_name = "NAME", value_parser = Namespace::parse, requires = "id")]
    namespace: Option<Namespace>,
    /// Start after this time, in Unix seconds or such as 2027-01-01T00:00:00Z; without an offset it is in --tz [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<Written>,
    /// Number of run times to print
    #[arg(short = 'n', long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=i64::from(COUNT_MAX)))]
    count: u32,
    /// Describe the expression, and print local times instead of Unix timestamps
    #[arg(long)]
    human: bool,
    #[command(flatten)]
    format: Format,
}

const EXAMPLES: &str = "\
Examples:
  xcron cron next '30 2 * * MON-FRI'
  xcron cron next '*/20 8-18 * * 1-5' --tz Europe/Berlin --human
  xcron cron next @monthly -n 12 --from 1772323200
  xcron cron next 'TZ=Asia/Tokyo 0 9 L * *'      09:00 in Tokyo on the last day of each month
  xcron cron next '*/10 * * * * *'               six fields: every 10 seconds
  xcron cron next '~ 3 * * *' --id clearing      at a minute derived from the task id
  xcron cron next '0 0 9 ? * 2' --dialect quartz  Mondays, as Quartz and XXL-JOB count them

In Linux cron, the default, if both day fields are set, either may match; if one starts
with *, both must. When clocks go forward, a skipped time runs once, right after the change;
when they go back, a repeated time runs once. Expressions whose minute or hour starts with *
follow the wall clock instead.";

/// Runs the command. Instants go to `out`, errors to `err`.
pub fn run(args: CronArgs, clock: &dyn Clock, out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    let Command::Next(next) = args.command;
    let (written, code) = match text(&next, clock) {
        Ok(text) => {
            for note in other_meanings(&next.expression, next.dialect, Language::English) {
                drop(writeln!(err, "xcron: note: {note}"));
            }
            (
                out.write_all(text.as_bytes()).and_then(|()| out.flush()),
                ExitCode::SUCCESS,
            )
        }
        Err(wrong) => (writeln!(err, "xcron: {wrong}"), ExitCode::from(EXIT_USAGE)),
    };
    match unless_closed(written) {
        Ok(()) => code,
        Err(error) => cannot_write(err, &error),
    }
}

/// The output, or the error text.
fn text(args: &NextArgs, clock: &dyn Clock) -> Result<String, String> {
    let id = args.id.as_deref().map(TaskId::parse).transpose();
    let id = id.map_err(|error| format!("--id {error}"))?;
    let namespace = args.namespace.clone().unwrap_or_default();
    let seed = id.map_or_default(|id| Seed::of(id.within(&namespace).key()));
    let series = Series::parse(&args.expression, &args.timezone, args.dialect, seed, 0);
    let Series::Cron(cron) = series.map_err(|error| error.to_string())? else {
        let preview = "xcron task create --dry-run";
        return Err(format!(
            "{:?} is an interval or a single time: preview it with '{preview}'",
            args.expression
        ));
    };
    let after_ms = match args.from {
        None => clock.wall_ms(),
        Some(Written::Absolute(ms) | Written::Offset(ms, _)) => ms,
        Some(Written::Local(ms)) => LocalClock::new(cron.timezone())
            .map_err(|error| error.to_string())?
            .instant_ms(ms),
    };
    let dues = std::iter::successors(cron.next_after(after_ms), |due_ms| cron.next_after(*due_ms));
    let lines: Vec<String> = dues
        .take(args.count as usize)
        .map(|due_ms| {
            if args.format.is_json() {
                json!({ "at": rfc3339_ms(due_ms), "local": cron.local_text(due_ms) }).to_string()
            } else if args.human {
                cron.local_text(due_ms)
            } else {
                (due_ms / 1_000).to_string()
            }
        })
        .collect();
    if lines.is_empty() {
        let after = rfc3339_ms(after_ms);
        return Err(format!(
            "{:?} never runs: no time between {after} and the year 9999 matches",
            args.expression
        ));
    }
    let sentence = (args.human && !args.format.is_json()).then(|| cron.describe());
    Ok(sentence.into_iter().chain(lines).map(|line| line + "\n").collect())
}

fn cannot_write(err: &mut dyn Write, error: &io::Error) -> ExitCode {
    // If stderr is closed too, only the exit code can report the error.
    drop(writeln!(err, "xcron: cannot write the output: {error}"));
    ExitCode::FAILURE
}

/// A number is Unix seconds, unless it has the 13 digits of milliseconds.
fn time(text: &str) -> Result<Written, &'static str> {
    match text.parse::<u64>() {
        Ok(seconds) if text.len() != 13 => Ok(Written::Absolute(seconds.saturating_mul(1_000))),
        _ => read_instant(text),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;

    use super::*;

    #[derive(Debug)]
    struct Stopped;

    impl Clock for Stopped {
        fn wall_ms(&self) -> u64 {
            1_772_323_200_000
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[derive(Debug, Parser)]
    struct Program {
        #[command(flatten)]
        args: CronArgs,
    }

    /// Exit code (0 or 2), stdout and stderr of `xcron cron` with these arguments.
    fn cron(arguments: &[&str]) -> (u8, String, String) {
        let parsed = Program::try_parse_from([&["cron"], arguments].concat()).expect("flags are right");
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let code = run(parsed.args, &Stopped, &mut out, &mut err);
        let code = (0..=2)
            .find(|known| ExitCode::from(*known) == code)
            .expect("one of the documented codes");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        (code, text(out), text(err))
    }

    #[test]
    fn each_instant_is_on_its_own_line() {
        let (code, out, err) = cron(&["next", "3-7 1-17 * * *"]);
        assert_eq!(out, "1772326980\n1772327040\n1772327100\n1772327160\n1772327220\n");
        assert_eq!((code, err.as_str()), (0, ""));
    }

    #[test]
    fn the_start_may_be_a_timestamp() {
        let (_, out, _) = cron(&["next", "@daily", "--from", "2026-02-28T23:00:00Z", "-n", "1"]);
        assert_eq!(out, "1772323200\n");
    }

    #[test]
    fn flags_move_start_count_and_zone() {
        let (_, out, _) = cron(&[
            "next",
            "0 9 * * *",
            "--tz",
            "Asia/Tokyo",
            "--from",
            "1772323199",
            "-n",
            "2",
        ]);
        assert_eq!(out, "1772323200\n1772409600\n");
        let (_, out, _) = cron(&[
            "next",
            "TZ=Asia/Tokyo 0 9 * * *",
            "--from",
            "1772323200",
            "--count",
            "1",
        ]);
        assert_eq!(out, "1772409600\n", "the start is not included");
        assert!(Program::try_parse_from(["cron", "next", "@daily", "-n", "0"]).is_err());
        assert!(Program::try_parse_from(["cron", "next", "@daily", "-n", "10001"]).is_err());
    }

    #[test]
    fn human_output_has_words_and_local_times() {
        let (code, out, _) = cron(&["next", "30 2 8,9 3 *", "--tz", "America/New_York", "--human", "-n", "2"]);
        let expected = "At 02:30, on the 8th and 9th of the month, in March (America/New_York).\n\
                        2026-03-08 03:00:00 -04:00 Sun\n2026-03-09 02:30:00 -04:00 Mon\n";
        assert_eq!((code, out.as_str()), (0, expected));
    }

    #[test]
    fn a_line_may_have_seconds_and_values_of_the_task() {
        let (_, out, _) = cron(&["next", "*/20 * * * * *", "-n", "3"]);
        assert_eq!(out, "1772323220\n1772323240\n1772323260\n");
        let of = |id: &str| cron(&["next", "~ 3 * * *", "--id", id, "-n", "1"]).1;
        assert_eq!(of("a"), of("a"));
        assert_ne!(of("a"), of("b"));
        let (code, _, err) = cron(&["next", "@daily", "--id", "a b"]);
        assert!(code == 2 && err.contains("--id must contain only"), "{err}");
    }

    #[test]
    fn errors_go_to_stderr_with_exit_code_2() {
        let (code, out, err) = cron(&["next", "0 22-2 * * *"]);
        assert_eq!((code, out.as_str()), (2, ""));
        assert!(
            err.starts_with("xcron: hour: \"22-2\" is a reversed range; allowed: "),
            "{err}"
        );
        let (code, _, err) = cron(&["next", "@daily", "--tz", "Mars/Base"]);
        assert_eq!(code, 2);
        assert!(err.contains("Mars/Base"), "{err}");
    }

    #[test]
    fn a_line_that_never_fires_has_its_own_error() {
        for (arguments, after) in [
            (
                ["next", "0 0 30 2 *", "--from", "1772323200"],
                "2026-03-01T00:00:00.000Z",
            ),
            (
                ["next", "@daily", "--from", "18446744073709551615"],
                "9999-12-31T23:59:59.999Z",
            ),
        ] {
            let (code, out, err) = cron(&arguments);
            assert_eq!((code, out.as_str()), (2, ""));
            let told = format!("never runs: no time between {after} and the year 9999");
            assert!(err.contains(&told), "{err}");
        }
    }
}
