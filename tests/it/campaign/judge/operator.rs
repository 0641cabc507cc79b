//! The operator: takes each action, and notes what follows from those that the node accepts.

use hyper::Method;
use serde_json::{Value, json};

use crate::campaign::judge::api::{TASK, in_ticks, items, program, text, tick_of, time, time_of};
use crate::campaign::judge::expected::{Definition, Touch, Waiver};
use crate::campaign::judge::play::{Fault, Play};
use crate::campaign::judge::script::{Action, Edit, Step, Story, TICKS_PER_DAY, Via};

const CALENDAR: &str = "/v1/calendars/bank";
/// The receiver's response to a test call whose id lacks the mark.
pub const UNMARKED: u16 = 409;

/// The response, or the problem.
type Response = Result<Value, Value>;

impl Play {
    pub async fn set_up(&mut self) {
        let channel = json!({"kind": "webhook", "url": format!("{}/chat", self.url)});
        self.api.put("/v1/channels/chat", &channel).await;
        self.api
            .put("/v1/alerts/all", &json!({"channels": ["chat"], "digest": "1s"}))
            .await;
        if self.report.script.story != Story::Order {
            self.api.put(CALENDAR, &self.expected.calendar()).await;
        }
        self.api.put(TASK, &self.task(self.definition)).await;
    }

    fn task(&self, definition: Definition) -> Value {
        definition.json(self.report.script.settings, &format!("{}/work", self.url))
    }

    /// Takes the step of this tick, if it is still to be taken.
    pub async fn operate(&mut self) {
        let step = self.pending.take().filter(|_| !self.expected.is_deleted);
        let Some(Step::Operator(action) | Step::InFlight(action)) = step else {
            return;
        };
        match self.take(action).await {
            Ok(response) => {
                self.reach(&format!("{action:?}"));
                self.log(format_args!("{action:?}: {response}"));
            }
            Err(problem) => {
                self.reach(text(&problem["code"]));
                self.log(format_args!("{action:?} is refused: {}", problem["detail"]));
            }
        }
    }

    async fn take(&mut self, action: Action) -> Response {
        let tick = self.tick();
        match action {
            Action::Edit(edit, via) => self.edit(edit, via).await,
            Action::Pause => self.act("pause", json!({})).await.inspect(|_| {
                self.expected.paused_since.get_or_insert(tick);
            }),
            Action::Resume => self
                .act("resume", Value::Null)
                .await
                .inspect(|_| self.expected.paused_since = None),
            Action::SkipNext => self.reschedule(None).await,
            Action::Touch(ticks) => self.reschedule(Some(tick + ticks)).await,
            Action::Run => self.act("run", json!({"identify": true})).await.inspect(|response| {
                self.expected
                    .ask(time(&response["run"]["due_at"]).unwrap_or(self.now), true);
            }),
            Action::Cancel => self.act("cancel-run", json!({})).await.inspect(|_| {
                self.expected.endings.push((self.now, "cancelled"));
            }),
            Action::Redrive => self.settle_oldest("/v1/fires:redrive", json!({})).await,
            Action::RedriveAll => {
                self.api
                    .post("/v1/fires:redrive", &json!({"since": time_of(0).to_string()}))
                    .await
            }
            Action::Resolve => {
                self.settle_oldest("/v1/fires:resolve", json!({"note": "done by hand"}))
                    .await
            }
            Action::Backfill(ticks) => self.backfill(tick - ticks).await,
            Action::TestCall => self.test_call().await,
            Action::Holiday(days) => {
                let day = tick / TICKS_PER_DAY + days;
                if !self.expected.holidays.remove(&day) {
                    self.expected.holidays.insert(day);
                }
                self.api.put(CALENDAR, &self.expected.calendar()).await;
                Ok(self.expected.calendar())
            }
            Action::DeleteIfUnsent => self.delete_if_unsent().await,
        }
    }

    async fn act(&mut self, action: &str, body: Value) -> Response {
        self.api.post(&format!("{TASK}/{action}"), &body).await
    }

    /// The next run, as the task's page shows it.
    async fn next_tick(&mut self) -> Option<i64> {
        time(&self.api.get(TASK).await.ok()?["next_due_at"]).map(tick_of)
    }

    /// Skips the next run, or touches it to a tick.
    async fn reschedule(&mut self, to: Option<i64>) -> Response {
        let next = self
            .next_tick()
            .await
            .ok_or(json!({"detail": "there is no next run"}))?;
        // A paused task shows the first due time that has passed in its pause, of which the operator's plan knows nothing.
        let has_passed = next <= self.tick() && self.report.script.story != Story::Order;
        if has_passed && self.expected.paused_since.is_some() {
            return Err(json!({"detail": "the next run is in the past"}));
        }
        self.log(format_args!("the next run is t{next}"));
        let response = match to {
            Some(to) => self.act("touch", json!({"at": time_of(to).to_string()})).await?,
            None => self.act("skip-next", Value::Null).await?,
        };
        let earlier = self.expected.touch.take();
        for tick in self.tick().min(next) + 1..=to.unwrap_or(0) {
            self.expected.waivers.entry(tick).or_insert(Waiver::Optional);
        }
        match (earlier, to) {
            (Some(earlier), None) => self.expected.waive(earlier.from, Waiver::Skipped),
            (Some(_), Some(_)) => {}
            (None, None) => self.expected.waive(next, Waiver::Skipped),
            (None, Some(_)) => self.expected.waive(next, Waiver::Moved),
        }
        let from = earlier.map_or(next, |earlier| earlier.from);
        self.expected.touch = to.map(|to| Touch { from, to });
        Ok(response)
    }

    async fn edit(&mut self, edit: Edit, via: Via) -> Response {
        let (old, new) = (self.definition, self.definition.edited(edit, self.tick()));
        let task = self.task(new);
        // Skipping its run finishes a one-shot, which ends its pause.
        if self.report.script.story == Story::Order
            && self.expected.paused_since.is_some()
            && self
                .api
                .call(Method::GET, TASK, &Value::Null)
                .await
                .is_ok_and(|shown| shown["status"] == "finished")
        {
            self.expected.paused_since = None;
        }
        let response = match via {
            Via::Put => self.api.call(Method::PUT, TASK, &task).await?,
            Via::Patch(query) => {
                let field = if edit == Edit::Label { "labels" } else { "schedule" };
                self.api
                    .call(Method::PATCH, &format!("{TASK}?{query}"), &json!({field: task[field]}))
                    .await?
            }
            Via::Apply => self.apply(task).await?,
        };
        self.definition = new;
        // A daily run that was skipped or brought forward stays so at its new hour.
        if self.report.script.story == Story::Clearing {
            let waived: Vec<i64> = self.expected.waivers.keys().copied().collect();
            for tick in waived {
                let same_day = tick - tick % TICKS_PER_DAY + new.first;
                self.expected.waivers.entry(same_day).or_insert(Waiver::Optional);
            }
        }
        self.reach(&format!("{edit:?}"));
        self.reach(&format!("{via:?}"));
        let is_moved = old.first != new.first;
        if is_moved && self.report.script.story == Story::Clearing {
            self.follow_todays_run(old, new);
        }
        // The general notes on a write's side effects do not say that a moved run is dropped.
        let is_noted = items(&response["notes"])
            .iter()
            .any(|note| !note.to_string().contains("his write"));
        let is_order = self.report.script.story == Story::Order;
        if via == Via::Patch("open_runs=cancel") || is_moved && (is_order || via != Via::Patch("open_runs=keep")) {
            self.expected.endings.push((self.now, "updated"));
        }
        // A one-shot whose schedule is sent with a change is due at that time again.
        if is_order && (is_moved || self.next_tick().await == Some(new.first)) {
            (self.expected.touch, self.expected.waivers) = Default::default();
        } else if is_moved || edit == Edit::Exclude {
            self.follow_new_schedule(is_moved || is_noted).await;
        }
        Ok(response)
    }

    /// A daily run that moves across the present time is not repeated, or keeps its old time. `edits/long/random_moves.rs`
    /// requires exactly one run.
    fn follow_todays_run(&mut self, old: Definition, new: Definition) {
        let of_day = self.tick() % TICKS_PER_DAY;
        let new_tick = self.tick() - of_day + new.first;
        if old.first <= of_day && of_day < new.first {
            self.expected.waivers.entry(new_tick).or_insert(Waiver::Optional);
        } else if new.first <= of_day && of_day < old.first {
            self.expected.ask(time_of(new_tick - new.first + old.first), false);
        }
    }

    /// A new schedule governs the future, so it may undo a skip or a touch. But unless the operator knows of it, it must neither drop a
    /// run that was put off beyond its time, nor repeat one that was brought forward.
    async fn follow_new_schedule(&mut self, is_known: bool) {
        let (tick, next) = (self.tick(), self.next_tick().await);
        let expected = &mut self.expected;
        if let Some(undone) = expected
            .touch
            .take_if(|touch| next != Some(touch.to) && (is_known || touch.from > tick))
        {
            expected.waivers.remove(&undone.from);
        }
        for waiver in expected
            .waivers
            .values_mut()
            .filter(|waiver| is_known || **waiver == Waiver::Skipped)
        {
            *waiver = Waiver::Optional;
        }
    }

    async fn apply(&mut self, mut task: Value) -> Response {
        task["id"] = json!("story");
        let file = tempfile::Builder::new()
            .suffix(".json")
            .tempfile()
            .expect("a temporary file");
        std::fs::write(&file, json!({"tasks": [task]}).to_string()).expect("writable");
        let line = format!(
            "apply --yes --api {} --namespace {} -f",
            self.api.address, self.api.namespace
        );
        let mut command = tokio::process::Command::from(program());
        let output = command
            .args(line.split(' '))
            .arg(file.path())
            .output()
            .await
            .expect("it starts");
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if !output.status.success() {
            // It refuses a one-shot whose time has passed. After any other failure, the write may have happened.
            self.api.is_unsure |= time(&task["schedule"]["at"]).is_none_or(|at| at > self.now);
            return Err(json!({"detail": printed}));
        }
        let notes: Vec<&str> = printed
            .lines()
            .filter(|line| line.to_lowercase().contains("note"))
            .collect();
        Ok(json!({"notes": notes}))
    }

    async fn settle_oldest(&mut self, path: &str, mut body: Value) -> Response {
        let open = self.api.open_failures().await;
        let oldest = open
            .iter()
            .find(|open| open["redriving"] != true)
            .ok_or(json!({"detail": "no failure is open"}))?;
        body["fires"] = json!([{"task": "story", "fire_id": oldest["fire_id"]}]);
        let response = self.api.post(path, &body).await?;
        if response["resolved"] == 1 {
            self.expected.resolved.push(oldest.clone());
        }
        Ok(response)
    }

    async fn backfill(&mut self, from: i64) -> Response {
        let range = json!({"from": time_of(from).to_string(), "to": time_of(self.tick()).to_string(), "again": true});
        let response = self.act("backfill", range).await?;
        let ticks: Vec<i64> = (from..self.tick()).filter(|tick| self.definition.has(*tick)).collect();
        // A day may have changed in the calendar after its run. The response tells whether the node counts as the operator does.
        let is_agreed = response["fires"] == ticks.iter().filter(|tick| !self.expected.is_holiday(**tick)).count();
        for tick in ticks {
            self.expected
                .ask(time_of(tick), is_agreed && !self.expected.is_holiday(tick));
        }
        Ok(response)
    }

    async fn test_call(&mut self) -> Response {
        let body = json!({"id": "story", "callback": self.task(self.definition)["callback"]});
        let response = self.api.post("/v1/callbacks:test", &body).await?;
        if response["response"]["status"] == UNMARKED {
            self.fail(Fault::TestCallRuns, "its id is like that of a run".to_owned());
        }
        Ok(response)
    }

    /// The order is paid if this succeeds, so its release must not have come.
    async fn delete_if_unsent(&mut self) -> Response {
        let is_ahead = self.next_tick().await.is_some();
        let response = self
            .api
            .call(Method::DELETE, &format!("{TASK}?if_unsent=true"), &Value::Null)
            .await?;
        self.expected.is_deleted = true;
        // A one-shot that was scheduled anew is another order.
        let latest = self.expected.scheduled.keys().next_back().copied();
        let is_skipped = self.expected.waivers.values().any(|waiver| *waiver == Waiver::Skipped);
        if let Some(due) = latest.filter(|due| !is_skipped && (!is_ahead || *due == self.now))
            && self.seen.values().any(|seen| seen.due == due)
        {
            self.fail(
                Fault::Unasked,
                format!("{} was sent, and then deleted as unsent", in_ticks(due)),
            );
        }
        Ok(response)
    }
}
