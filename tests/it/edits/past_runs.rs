//! The runs that have taken place still count after an edit. The clock starts at midnight UTC on Friday, 1 January 2027.

use super::*;

const HOUR: u64 = 60;
const DAY: u64 = 24 * HOUR;

impl Shop {
    /// Creates the task `t`, whose requests have their due time in the query.
    async fn put_dated(&self, schedule: Value) {
        let callback = json!({"url": self.sink.url("/ok/") + "?{{due:%m%d.%H%M}}"});
        self.put("t", json!({"schedule": schedule, "callback": callback})).await;
    }

    async fn reschedule(&self, schedule: Value) {
        self.send(Method::PATCH, "tasks/t", json!({"schedule": schedule})).await;
    }

    fn dues(&self) -> Vec<String> {
        self.sink.of("t").into_iter().map(|arrival| arrival.query).collect()
    }

    /// Two of three daily instalments are paid.
    async fn with_two_instalments() -> Self {
        let shop = Self::open().await;
        shop.put_dated(json!({"cron": "0 9 * * *", "max_runs": 3})).await;
        shop.advance(2 * DAY).await;
        shop
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_of_the_limit_charges_no_further_instalment() {
    for mistake in [
        json!({"max_runs": 30}),
        json!({"max_runs": null}),
        json!({"at": "2027-02-01T00:00:00Z"}),
    ] {
        let shop = Shop::with_two_instalments().await;
        shop.reschedule(mistake.clone()).await;
        shop.put_dated(json!({"cron": "0 9 * * *", "max_runs": 3})).await;

        shop.advance(9 * DAY).await;
        assert_eq!(shop.dues().len(), 3, "{mistake}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_waits_during_an_edit_or_a_pause_counts_towards_the_limit() {
    for (hours_before, is_paused) in [(0, false), (0, true), (48, true)] {
        let shop = Shop::open().await;
        shop.put_dated(json!({"cron": "0 9 * * *", "max_runs": 3})).await;
        shop.advance(hours_before * HOUR + 1).await;
        let target = shop.sink.url("");
        shop.types(&format!("flow pause {target}"), 0, "");
        shop.advance(10 * HOUR).await;

        if is_paused {
            shop.types("task pause t", 0, "");
            shop.advance(2 * DAY).await;
            shop.types("task resume t", 0, "");
        } else {
            shop.reschedule(json!({"cron": "0 8 * * *"})).await;
        }
        shop.types(&format!("flow resume {target}"), 0, "");

        shop.advance(9 * DAY).await;
        assert_eq!(shop.dues().len(), 3, "{hours_before} {is_paused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_is_reached_already_is_refused() {
    let shop = Shop::with_two_instalments().await;
    shop.types("task update t --times 2", 2, "a total of 2, which the task has reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_counts_the_runs_from_zero() {
    let shop = Shop::with_two_instalments().await;
    shop.types("task update t --restart", 0, "");

    shop.advance(9 * DAY).await;
    assert_eq!(shop.dues().len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_run_is_neither_repeated_nor_dropped_nor_sent_at_once() {
    for (old, edited_after, new, wanted) in [
        ("0 1 * * *", 12 * HOUR, "0 23 * * *", ["0101.0100", "0102.2300"]),
        ("0 23 * * *", 12 * HOUR, "0 1 * * *", ["0101.2300", "0102.0100"]),
        ("0 9 * * MON", 4 * DAY, "0 9 * * SAT", ["0104.0900", "0116.0900"]),
        (
            "0 9 8 * *",
            7 * DAY + 12 * HOUR,
            "0 9 9 * *",
            ["0108.0900", "0209.0900"],
        ),
        ("0 9 20 * *", 9 * DAY, "0 9 5 * *", ["0120.0900", "0205.0900"]),
        ("0 9 L * *", 31 * DAY, "0 9 1 * *", ["0131.0900", "0201.0900"]),
    ] {
        let shop = Shop::open().await;
        shop.put_dated(json!({"cron": old, "max_runs": 2})).await;
        shop.advance(edited_after).await;
        shop.reschedule(json!({"cron": new})).await;

        shop.advance(60 * DAY).await;
        assert_eq!(shop.dues(), wanted, "from {old} to {new}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_keeps_its_old_time_keeps_its_date_in_the_new_zone() {
    let shop = Shop::open().await;
    shop.put_dated(json!({"cron": "0 9 * * *", "timezone": "America/Los_Angeles"}))
        .await;
    shop.advance(DAY + 3 * HOUR).await;
    shop.reschedule(json!({"timezone": "Asia/Tokyo"})).await;

    shop.advance(DAY).await;
    assert_eq!(shop.dues(), ["0101.0900", "0102.2359", "0103.0900"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_sends_each_business_day_once_after_a_holiday_was_added() {
    // The pause begins before or after the run on the day that becomes a holiday.
    for paused_after in [3 * DAY, 5 * DAY + 2 * HOUR] {
        let shop = Shop::open().await;
        shop.types("calendar set bank --valid-until 2027-12-31", 0, "");
        let schedule = json!({"cron": "0 1 * * *", "calendar": {"name": "bank"}});
        let callback = json!({"url": shop.sink.url("/ok/") + "?{{due-1bd:%m%d}}"});
        shop.put("t", json!({"schedule": schedule, "callback": callback})).await;
        shop.advance(paused_after).await;
        shop.types("task pause t", 0, "");

        shop.advance(8 * DAY - paused_after).await;
        shop.types("calendar set bank --holiday 2027-01-06 --valid-until 2027-12-31", 0, "");
        shop.advance(HOUR).await;
        shop.types("task backfill t --from 2027-01-04 --to 2027-01-09", 0, "");

        shop.advance(HOUR).await;
        assert_eq!(shop.dues(), ["1231", "0101", "0104", "0105", "0107"], "{paused_after}");
        let again = json!({"from": "2027-01-04", "to": "2027-01-09", "again": true});
        assert!(shop.refusal(Method::POST, "tasks/t/backfill", again).await.is_some());
    }
}
