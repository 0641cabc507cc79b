//! A simulated operator of one team, who causes incidents through the API, and repairs them with the commands from the
//! manual's guides.
//!
//! A step can trigger a callback before the step's own API response arrives, so each step updates the test's expected
//! state (`Records`) before it calls xcron.

use std::sync::Arc;

use hyper::Method;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::law::{REFUSED, Records};
use super::script::{Action, JOB_TIMEOUT, Script, Task, time_of};
use super::work::{Item, State};
use crate::campaign::judge::api::{Api, items, text};
use crate::campaign::judge::guides;

pub struct Operator {
    pub api: Api,
    pub records: Arc<Mutex<Records>>,
    script: Script,
    url: String,
    /// The hour of the day at which each task is currently scheduled, in the order of `Task::ALL`.
    hours: [i64; Task::ALL.len()],
    now: Timestamp,
}

fn schedule(task: Task, hour: i64) -> Value {
    match task {
        Task::Clearing | Task::Report => json!({"cron": format!("0 {hour} * * *")}),
        Task::Statement => json!({"cron": format!("0 {hour} 1 * *")}),
        Task::Order => json!({"at": time_of(0, hour).to_string()}),
        Task::Price => json!({"at": time_of(1, hour).to_string()}),
    }
}

impl Operator {
    pub async fn set_up(script: Script, mut api: Api, url: String) -> Self {
        let settings = script.settings;
        let [channel, mut rule] = guides::set_up_alerts(&format!("{url}/chat"));
        if settings.is_muted {
            rule.extend(["--failed", "--overdue=false"].map(str::to_owned));
        }
        for words in [channel, rule] {
            let result = api.command(&words).await;
            assert!(result.is_ok() || api.is_unsure, "{result:?}");
        }
        let delay = format!("{}m", settings.retry_mins);
        for task in Task::ALL {
            let mut definition = json!({
                "schedule": schedule(task, 1),
                "flow": task.id(),
                // The timeout runs in real time, not on the test clock, so it is long enough not to expire on a busy
                // machine.
                "callback": {"url": format!("{url}/work"), "timeout": "10m"},
                "retry": {"max_attempts": settings.attempts, "initial_delay": delay, "max_delay": delay, "jitter": "0%"},
            });
            match task {
                Task::Clearing => definition["period"] = json!({"unit": "day", "in_order": settings.is_in_order}),
                Task::Statement => {
                    definition["period"] = json!({"unit": "month"});
                    definition["needs"] = json!({"tasks": ["clearing"]});
                }
                _ => definition["overlap"] = json!("allow"),
            }
            // The law takes every failed run for unfinished work.
            if task == Task::Report {
                definition["misfire"] = json!({"policy": "all"});
            }
            if settings.job_mins.is_some() && matches!(task, Task::Clearing | Task::Price) {
                definition["callback"]["completion"] = json!({"timeout": format!("{JOB_TIMEOUT:#}")});
            }
            if let Some(mins) = settings.overdue_mins {
                definition["overdue_after"] = json!(format!("{mins}m"));
            }
            api.put(&format!("/v1/tasks/{}", task.id()), &definition).await;
        }
        let records = Arc::new(Records::new(settings).into());
        Self {
            api,
            records,
            script,
            url,
            hours: [1; Task::ALL.len()],
            now: Timestamp::MIN,
        }
    }

    pub async fn cause_last_failure(&mut self) {
        let callback = json!({"url": format!("{}/last", self.url), "timeout": "10m"});
        let task = json!({"schedule": {"after": "1s"}, "callback": callback, "retry": "none"});
        self.api.put("/v1/tasks/last", &task).await;
    }

    /// Reports success for each job that has run for its scripted duration, even if it has already timed out.
    pub async fn finish_jobs(&mut self, now: Timestamp) {
        let takes = SignedDuration::from_mins(self.script.settings.job_mins.unwrap_or(0));
        let jobs = self.records.lock().jobs.clone();
        for (index, path) in jobs {
            {
                let mut records = self.records.lock();
                let item = &mut records.change(now).items[index];
                if !matches!(item.state, State::Running(since) if since + takes <= now) {
                    continue;
                }
                item.state = State::Closed(now);
                let line = format!(
                    "the job of {} {} succeeds",
                    item.task.id(),
                    item.period.unwrap_or_default()
                );
                records.log.log(now, line);
                records.jobs.remove(&index);
            }
            let response = self
                .api
                .send(Method::POST, &path, &json!({"status": "succeeded"}))
                .await;
            response.expect("the report is valid");
        }
    }

    /// Carries out the script's step number `index` of `tick`. Skips the step if it does not apply to the task's
    /// current state.
    pub async fn act(&mut self, tick: usize, index: usize, now: Timestamp) {
        let Some(&(task, action)) = self.script.steps_at(tick).get(index) else {
            return;
        };
        self.now = now;
        let (action, advice) = match action {
            Action::FollowAdvice => match self.advice(task).await {
                Some((action, words)) => (action, Some(words)),
                None => return,
            },
            action => (action, None),
        };
        let Some(request) = self.prepare(task, action, advice.as_deref()) else {
            return;
        };
        self.records.lock().log.log(
            now,
            format_args!("{action:?} {task:?} {}", advice.clone().unwrap_or_default().join(" ")),
        );
        let refusal = match advice.map_or(request, Request::Command) {
            Request::None => None,
            Request::Call(method, path, body) => self
                .api
                .call(method, &path, &body)
                .await
                .err()
                .map(|problem| problem.to_string()),
            // A bulk retry fails if it leaves out runs, which the records foresee.
            Request::Command(words) => {
                let refusal = self.api.command(&words).await.err();
                refusal.filter(|text| !text.contains("left out, and still undone"))
            }
        };
        let log = &mut self.records.lock().log;
        match refusal {
            Some(refusal) => log.fail(now, REFUSED, refusal),
            None => log.reach(&format!("{action:?}")),
        }
    }

    /// Returns the command that the health report suggests for the task's overdue work, with the equivalent `Action`. A
    /// command that only displays information is run at once, and `None` is returned.
    async fn advice(&mut self, task: Task) -> Option<(Action, Vec<String>)> {
        let report = self.api.health().await;
        let mut findings = items(&report["findings"]).iter();
        let finding = findings.find(|finding| finding["task"] == task.id() && finding["kind"] == "overdue")?;
        let words = guides::arguments(text(&finding["command"]));
        self.records.lock().log.reach("FollowAdvice");
        let action = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["task", "resume", id, ..] if id == task.id() => Action::Resume,
            ["flow", "resume", ..] => Action::ResumeFlow,
            ["task", "retry" | "run", id, ..] if id == task.id() => Action::Retry,
            ["task", "resolve", id, ..] if id == task.id() => Action::Resolve,
            // The command is for another task, which this one needs. Ignore it here, because the health report lists
            // that task separately.
            ["task", "resume" | "retry" | "run" | "resolve", ..] => return None,
            _ => {
                let refusal = self.api.command(&words).await.err()?;
                self.records
                    .lock()
                    .log
                    .fail(self.now, REFUSED, format_args!("{finding}: {refusal}"));
                return None;
            }
        };
        Some((action, words))
    }

    /// Records what the action will change, and returns its request. `None` if the operator would not take it now.
    fn prepare(&mut self, task: Task, action: Action, advice: Option<&[String]>) -> Option<Request> {
        let (now, records) = (self.now, self.records.clone());
        let records = &mut *records.lock();
        let work = records.change(now);
        let has_periods = matches!(task, Task::Clearing | Task::Statement);
        let is_finished = work.is_finished(task, now);
        let is_idle = work.of(task).all(|(_, item)| !item.is_owed(now));
        let controls = &mut work.controls[task as usize];
        let path = format!("/v1/tasks/{}", task.id());
        let post = |route: &str, body| Request::Call(Method::POST, format!("{path}/{route}"), body);
        let request = match action {
            Action::Break | Action::Fix => {
                controls.is_broken = matches!(action, Action::Break);
                Request::None
            }
            Action::Retry | Action::Resolve | Action::Cancel => return settle(records, task, action, advice, now),
            Action::Redrive => {
                work.redrive_all(now);
                Request::Command(guides::redrive())
            }
            _ if controls.is_deleted => return None,
            Action::Pause if !is_finished => {
                (controls.paused_until, controls.timed_pause_end) = (Timestamp::MAX, controls.timed_pause_end.min(now));
                post("pause", json!({}))
            }
            Action::PauseFor(hours) if !is_finished => {
                // Add three minutes, so that the pause does not end at the same instant as another step.
                let end = now + SignedDuration::from_mins(60 * hours + 3);
                (controls.paused_until, controls.timed_pause_end) = (end, end);
                post("pause", json!({"until": end.to_string()}))
            }
            Action::Resume if now < controls.paused_until && !is_finished => {
                (controls.paused_until, controls.timed_pause_end) = (now, controls.timed_pause_end.min(now));
                post("resume", Value::Null)
            }
            // Never pause the flow of the `Report` task. The model learns of its runs only when they arrive, so it
            // could not tell which ones a paused flow is holding.
            Action::PauseFlow | Action::ResumeFlow if task != Task::Report => {
                let is_paused = matches!(action, Action::PauseFlow);
                if std::mem::replace(&mut controls.is_flow_paused, is_paused) == is_paused {
                    return None;
                }
                let verb = if is_paused { "pause" } else { "resume" };
                Request::Command(guides::arguments(&format!("xcron flow {verb} {}", task.id())))
            }
            Action::SkipNext if is_idle && (has_periods || task == Task::Report) => {
                controls.has_skipped = true;
                post("skip-next", Value::Null)
            }
            Action::Move(hour) if has_periods && self.hours[task as usize] != hour => {
                self.hours[task as usize] = hour;
                work.reschedule(task, hour, now);
                Request::Call(Method::PATCH, path, json!({"schedule": schedule(task, hour)}))
            }
            Action::Relabel if !is_finished => Request::Call(
                Method::PATCH,
                path,
                json!({"labels": {"edit": now.as_second().to_string()}}),
            ),
            Action::Delete if !is_finished => {
                work.delete(task, now);
                Request::Command(guides::delete(task.id()))
            }
            _ => return None,
        };
        if matches!(action, Action::Resume | Action::ResumeFlow | Action::Move(_)) {
            expect_catch_up(records, task, action, now);
        }
        Some(request)
    }
}

enum Request {
    /// The step changes only the test receiver's behaviour, so nothing is sent to xcron.
    None,
    Call(Method, String, Value),
    Command(Vec<String>),
}

/// Records which overdue items must start at once after a resume or a schedule change.
fn expect_catch_up(records: &mut Records, task: Task, action: Action, now: Timestamp) {
    // Resuming a flow does not bring back a period that was skipped.
    let stays_skipped = matches!(action, Action::ResumeFlow) && records.work.controls[task as usize].has_skipped;
    let passed = records.work.of(task).filter(|(_, item)| match item.state {
        State::Unsent => item.due[1] <= now && !stays_skipped,
        State::Retrying => item.retry_at <= now,
        state => state == State::Redriven,
    });
    records.must_start.extend(passed.map(|(index, _)| index));
}

/// Records a retry, resolve or cancel in the model, and returns the request that performs it. Acts on the run or period
/// named in `advice` (the health report's suggested command), or else on the task's oldest unfinished one. Returns
/// `None` if the action does not apply.
fn settle(
    records: &mut Records,
    task: Task,
    action: Action,
    advice: Option<&[String]>,
    now: Timestamp,
) -> Option<Request> {
    let work = &mut records.work;
    let owed: Vec<_> = work.of(task).filter(|(_, item)| item.is_owed(now)).collect();
    let is_named = |item: &Item| {
        advice
            .into_iter()
            .flatten()
            .any(|word| item.period == Some(word) || item.id.as_ref() == Some(word))
    };
    let &(index, item) = owed.iter().find(|(_, item)| is_named(item)).or(owed.first())?;
    let (is_alone, is_free, state) = (owed.len() == 1, work.is_free(item, now), item.state);
    let is_waiting = matches!(state, State::Retrying | State::Failed | State::Cancelled);
    let is_passed_over = state == State::Unsent && item.period.is_some() && item.due[1] <= now && is_free;
    let item = &mut work.items[index];
    let mut words = match action {
        Action::Cancel if is_alone && state == State::Retrying && item.redrives == 0 => {
            item.state = item.period.map_or(State::Closed(now), |_| State::Cancelled);
            return Some(Request::Call(
                Method::POST,
                format!("/v1/tasks/{}/cancel-run", task.id()),
                json!({}),
            ));
        }
        Action::Retry if is_free && is_waiting || is_passed_over => {
            if state == State::Retrying {
                records.log.reach("retry between attempts");
            }
            item.redrive(now);
            records.must_start.insert(index);
            guides::retry(task.id(), item.period)
        }
        Action::Resolve if is_waiting || is_passed_over => {
            item.state = State::Closed(now);
            guides::resolve(task.id(), item.period)
        }
        _ => return None,
    };
    // If the task has several unfinished runs, add the run's id to the command, as the manual instructs.
    words.extend(item.id.clone().filter(|_| !is_alone && item.period.is_none()));
    Some(Request::Command(words))
}
