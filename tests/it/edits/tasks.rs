//! What an edit of one task keeps, and when it is refused.

use super::*;

const SHANGHAI: &str = "Asia/Shanghai";

impl Shop {
    async fn patch_schedule(&self, schedule: Value) -> Value {
        self.send(Method::PATCH, "tasks/t", json!({"schedule": schedule})).await
    }

    async fn act(&self, action: &str) {
        self.send(Method::POST, &format!("tasks/t/{action}"), json!({})).await;
    }

    /// Checks that the first schedule of each case, patched with the second, gives the third.
    async fn check_patches(&self, cases: &[[Value; 3]]) {
        self.send(Method::PUT, "calendars/bank", json!({"holidays": []})).await;
        for (number, [stored, patch, wanted]) in cases.iter().enumerate() {
            let path = format!("tasks/{number}");
            self.put(&number.to_string(), json!({"schedule": stored})).await;
            self.send(Method::PATCH, &path, json!({"schedule": patch})).await;
            assert_eq!(self.get(&path).await["schedule"], *wanted, "{patch} on {stored}");
        }
    }

    async fn refuses_postponement(&self) -> bool {
        let refusal = self.refusal(Method::PATCH, "tasks/t", json!({"schedule": {"after": "1h"}}));
        refusal.await.inspect(|code| assert_eq!(code, "already_sent")).is_some()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_patch_merges_the_schedule() {
    let bank = |rule: Value| json!({"cron": "0 1 * * *", "timezone": SHANGHAI, "calendar": rule});
    let cases = [
        [
            bank(json!({"name": "bank"})),
            json!({"cron": "0 2 * * *"}),
            json!({"cron": "0 2 * * *", "timezone": SHANGHAI, "calendar": {"name": "bank"}}),
        ],
        [
            bank(json!({"name": "bank", "on_holiday": "next"})),
            json!({"calendar": {"business_day": -1}}),
            bank(json!({"name": "bank", "business_day": -1})),
        ],
        [
            bank(json!({"name": "bank"})),
            json!({"calendar": null}),
            json!({"cron": "0 1 * * *", "timezone": SHANGHAI}),
        ],
        [
            json!({"cron": "TZ=Asia/Shanghai 0 1 * * *"}),
            json!({"cron": "0 2 * * *"}),
            json!({"cron": "0 2 * * *", "timezone": SHANGHAI}),
        ],
    ];
    Shop::open().await.check_patches(&cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_kind_of_schedule_replaces_the_old_kind() {
    let daily = json!({"cron": "@daily", "timezone": SHANGHAI, "max_runs": 3, "jitter": "1s"});
    let cases = [
        [
            daily.clone(),
            json!({"every": "1h"}),
            json!({"every": "1h", "timezone": SHANGHAI, "max_runs": 3, "jitter": "1s"}),
        ],
        [
            daily.clone(),
            json!({"at": "2100-01-01 08:00"}),
            json!({"at": "2100-01-01T00:00:00.000Z", "timezone": SHANGHAI, "jitter": "1s"}),
        ],
        [
            daily,
            json!({"manual": true}),
            json!({"manual": true, "timezone": SHANGHAI}),
        ],
        [
            json!({"any": [{"cron": "@daily", "timezone": SHANGHAI}]}),
            json!({"cron": "@weekly"}),
            json!({"cron": "@weekly", "timezone": SHANGHAI}),
        ],
        [
            json!({"every": "1h", "fixed_delay": true}),
            json!({"cron": "@daily"}),
            json!({"cron": "@daily", "timezone": "UTC"}),
        ],
    ];
    Shop::open().await.check_patches(&cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_kind_that_cannot_have_the_calendar_is_refused() {
    let shop = Shop::open().await;
    shop.send(Method::PUT, "calendars/bank", json!({"holidays": []})).await;
    shop.put(
        "t",
        json!({"schedule": {"cron": "@daily", "calendar": {"name": "bank"}}}),
    )
    .await;

    shop.types("task update t --every 1h", 2, "unless you set it to null (--reset)");
    shop.types("task update t --every 1h --reset calendar", 0, "updated t");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_zone_applies_to_the_entries_that_named_none() {
    let line = |zone: &str| json!({"cron": "* * * * SAT", "timezone": zone});
    let cases = [
        [
            json!({"cron": "@daily", "timezone": SHANGHAI,
                "exclude": [{"cron": "* * * * SAT"}, line("Europe/Berlin"), {"from": "2100-01-01", "to": "2100-01-03"}]}),
            json!({"timezone": "Asia/Tokyo"}),
            json!({"cron": "@daily", "timezone": "Asia/Tokyo", "exclude": [line("Asia/Tokyo"), line("Europe/Berlin"),
                {"from": "2099-12-31T15:00:00.000Z", "to": "2100-01-02T15:00:00.000Z"}]}),
        ],
        [
            json!({"any": [line("Europe/Berlin"), {"cron": "* * * * SAT"}], "timezone": SHANGHAI}),
            json!({"timezone": "Asia/Tokyo"}),
            json!({"any": [line("Europe/Berlin"), line("Asia/Tokyo")], "timezone": "Asia/Tokyo"}),
        ],
        [
            json!({"any": [line("Europe/Berlin"), {"cron": "* * * * SAT"}]}),
            json!({"timezone": "Asia/Tokyo"}),
            json!({"any": [line("Europe/Berlin"), line("Asia/Tokyo")], "timezone": "Asia/Tokyo"}),
        ],
        [
            json!({"cron": "TZ=Asia/Shanghai 0 1 * * *"}),
            json!({"timezone": "Asia/Tokyo"}),
            json!({"cron": "0 1 * * *", "timezone": "Asia/Tokyo"}),
        ],
    ];
    Shop::open().await.check_patches(&cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cron_flag_drops_no_other_entry_unasked() {
    let shop = Shop::open().await;
    shop.put(
        "t",
        json!({"schedule": {"any": [{"cron": "@daily"}, {"cron": "@monthly"}]}}),
    )
    .await;

    shop.types("task update t --cron @weekly", 2, "add --reset any");
    shop.types("task update t --cron @weekly --reset any", 0, "updated t");
    assert_eq!(shop.get("tasks/t").await["schedule"]["cron"], "@weekly");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_written_back_does_not_undo_a_newer_edit() {
    let shop = Shop::open().await;
    let tasks = shop.node.client().tasks();
    shop.put("t", json!({})).await;
    let read = shop.get("tasks/t").await;
    let read_by_sdk = tasks.get("t").await.expect("it exists").definition;
    shop.send(Method::PATCH, "tasks/t", json!({"name": "newer"})).await;

    let refusal = shop.refusal(Method::PUT, "tasks/t", read).await;
    assert_eq!(refusal.as_deref(), Some("outdated"));
    tasks.put("t", &read_by_sdk).await.expect_err("it is outdated");
    assert_eq!(shop.get("tasks/t").await["name"], "newer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_was_read_can_be_put_into_another_cluster() {
    let (shop, other) = (Shop::open().await, Shop::open().await);
    shop.put("t", json!({})).await;
    shop.put("t", json!({"name": "edited"})).await;

    let written = other.send(Method::PUT, "tasks/t", shop.get("tasks/t").await).await;
    assert_eq!(written["revision"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_that_was_sent_gets_a_new_run_only_with_restart() {
    let shop = Shop::open().await;
    shop.put("t", json!({})).await;
    shop.advance(31).await;
    assert!(shop.refuses_postponement().await);

    let mut read = shop.get("tasks/t").await;
    read["schedule"] = json!({"at": "2027-01-01T00:40:00Z"});
    let refusal = shop.refusal(Method::PUT, "tasks/t", read.clone()).await;
    assert_eq!(refusal.as_deref(), Some("already_sent"));

    shop.send(Method::PUT, "tasks/t?restart=true", read).await;
    shop.advance(10).await;
    shop.types("task update t --after 1m", 4, "--restart");
    shop.types("task update t --after 1m --restart", 0, "updated t");
    shop.advance(2).await;
    assert_eq!(shop.sink.of("t").len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_in_flight_cannot_be_postponed_even_under_a_pause() {
    let shop = Shop::open().await;
    let callback = json!({"url": shop.sink.url("/hang/")});
    shop.put("t", json!({"schedule": {"after": "0s"}, "callback": callback}))
        .await;
    shop.sink.wait_for("t", 1).await;
    assert!(shop.refuses_postponement().await);

    shop.act("pause").await;
    let refusal = shop
        .refusal(Method::POST, "tasks/t/touch", json!({"after": "1h"}))
        .await;
    assert_eq!(refusal.as_deref(), Some("already_sent"));
    shop.sink.release();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_timer_that_was_not_sent_can_be_postponed() {
    let shop = Shop::open().await;
    shop.send(Method::POST, "flows/held/pause", json!({})).await;
    shop.put("t", json!({"flow": "held"})).await;
    shop.advance(31).await;

    assert!(!shop.refuses_postponement().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_day_stays_skipped_at_another_hour_or_in_another_zone() {
    let shop = Shop::open().await;
    shop.put("t", json!({"schedule": {"cron": "0 7 * * *", "timezone": SHANGHAI}}))
        .await;
    // It is 08:00 on 1 January in Shanghai, so this skips 2 January. Each edit brings a run before that day.
    shop.act("skip-next").await;
    shop.patch_schedule(json!({"timezone": "Europe/London"})).await;
    let patch = json!({"schedule": {"cron": "0 9 * * *"}});
    let preview = shop.send(Method::PATCH, "tasks/t?dry_run=true", patch.clone()).await;
    assert_eq!(preview["next"][0]["at"], "2027-01-01T09:00:00.000Z");
    shop.send(Method::PATCH, "tasks/t", patch).await;

    shop.advance(10 * 60).await;
    assert_eq!(shop.get("tasks/t").await["next_due_at"], "2027-01-03T09:00:00.000Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daily_run_that_moves_across_the_present_time_is_sent_once() {
    // The edit comes at 08:00.
    for (old_hour, new_hour) in [(7, 9), (9, 7)] {
        let shop = Shop::open().await;
        shop.put("t", json!({"schedule": {"cron": format!("0 {old_hour} * * *")}}))
            .await;
        shop.advance(8 * 60).await;

        shop.patch_schedule(json!({"cron": format!("0 {new_hour} * * *")}))
            .await;
        shop.advance(15 * 60).await;

        let task = shop.get("tasks/t").await;
        assert_eq!(task["counts"]["delivered"], 1, "{task}");
        assert_eq!(task["next_due_at"], format!("2027-01-02T0{new_hour}:00:00.000Z"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skip_of_the_last_run_neither_blocks_an_edit_nor_is_undone_by_it() {
    for schedule in [
        json!({"after": "30m"}),
        json!({"cron": "0 9 * * *", "end_at": "2027-01-02T00:00:00Z"}),
    ] {
        let shop = Shop::open().await;
        shop.put("t", json!({"schedule": schedule})).await;
        shop.act("skip-next").await;

        shop.send(Method::PATCH, "tasks/t", json!({"name": "n"})).await;
        assert_eq!(shop.get("tasks/t").await["status"], "finished", "{schedule}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_pause_does_not_shorten_a_pause() {
    let shop = Shop::open().await;
    shop.put("t", json!({})).await;
    shop.send(Method::POST, "tasks/t/pause", json!({"note": "disputed"}))
        .await;
    let pause = shop.get("tasks/t").await["paused"].take();

    shop.types(
        "task pause --prefix t --until 2027-01-02T00:00:00Z --yes",
        0,
        "1 task done (0 changed, 1 unchanged)",
    );
    assert_eq!(shop.get("tasks/t").await["paused"], pause);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_pause_extends_a_pause_only_to_a_given_end() {
    let shop = Shop::open().await;
    shop.put("t", json!({})).await;
    let own = json!({"note": "disputed", "until": "2027-01-02T00:00:00Z"});
    shop.send(Method::POST, "tasks/t/pause", own).await;

    for (flags, until) in [("", "2027-01-02"), (" --until 2027-01-03T00:00:00Z", "2027-01-03")] {
        shop.types(&format!("task pause --prefix t --yes{flags}"), 0, "1 task done");
        let pause = shop.get("tasks/t").await["paused"].take();
        assert_eq!(pause["until"], format!("{until}T00:00:00.000Z"));
        assert_eq!(pause["note"], "disputed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instalments_at_another_hour_keep_their_count() {
    let shop = Shop::open().await;
    shop.put("t", json!({"schedule": {"cron": "10 * * * *", "max_runs": 3}}))
        .await;
    shop.advance(2 * 60).await;

    shop.patch_schedule(json!({"cron": "20 * * * *"})).await;
    shop.advance(5 * 60).await;
    assert_eq!(shop.sink.of("t").len(), 3);
}
