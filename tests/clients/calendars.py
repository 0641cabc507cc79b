"""Compares a node's business days with those of the package `holidays`, over ten years. Usage: calendars.py PROGRAM API

The real days of 2016 to 2025 are moved by 28 years, which keeps their weekdays and leap years, because a preview shows only the future.
"""

import json
import subprocess
import sys
import urllib.request
from datetime import UTC, date, datetime, time, timedelta
from itertools import groupby, product
from zoneinfo import ZoneInfo

import holidays
from xcron.testing import DevNode

PROGRAM, API = sys.argv[1:]
SHIFT = date(2044, 1, 1) - date(2016, 1, 1)
FIRST, END = date(2044, 1, 1), date(2054, 1, 1)
DAY = timedelta(days=1)
# A run may move into the period from outside.
DAYS = [FIRST + DAY * n for n in range(-31, (END - FIRST).days + 31)]
YEARS = range(2015, 2027)
CALENDARS = {"cn": holidays.country_holidays("CN", years=YEARS), "target2": holidays.financial_holidays("ECB", years=YEARS)}
# Cairo changes its clocks on weekdays and at midnight. China works on some of the Sundays on which the others do.
ZONES = ["Asia/Shanghai", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Africa/Cairo"]
TIMES = [time(0, 30), time(2, 15), time(23, 30)]
DATES = {"* * *": lambda day: True, "1,15 * *": lambda day: day.day in (1, 15), "* * SUN": lambda day: day.weekday() == 6}


def instant(day, at, zone):
    """The first time that the clock shows this, or the end of the gap that skips it."""
    local = datetime.combine(day, at)
    while local.replace(tzinfo=zone).astimezone(UTC).astimezone(zone).replace(tzinfo=None) != local:
        local += timedelta(minutes=1)
    return local.replace(tzinfo=zone).astimezone(UTC)


def rules(business):
    """The day fields, the rule, and the days with a run."""
    nearest = {
        "skip": lambda day: day if day in business else None,
        "next": lambda day: next((other for other in (day + DAY * n for n in range(20)) if other in business), None),
        "previous": lambda day: next((other for other in (day - DAY * n for n in range(20)) if other in business), None),
    }
    for (fields, matches), (name, moved) in product(DATES.items(), nearest.items()):
        yield fields, {"on_holiday": name}, {moved(day) for day in DAYS if matches(day)} - {None}
    months = [list(days) for _, days in groupby(sorted(business), lambda day: day.month)]
    for nth in (1, 3, -1, 21):
        yield "* * *", {"business_day": nth}, {days[nth - (nth > 0)] for days in months if len(days) >= nth}


def previewed(schedule):
    dues, start = [], f"{FIRST}T00:00:00Z"
    while True:
        body = json.dumps({"schedule": schedule | {"start_at": start}, "count": 100}).encode()
        with urllib.request.urlopen(f"{API}/v1/schedules:preview", body) as response:
            dues += [datetime.fromisoformat(run["at"]) for run in json.load(response)["next"]]
        if dues[-1].date() >= END:
            return [due for due in dues if due.date() < END]
        start = (dues[-1] + timedelta(seconds=1)).isoformat()


def a_year_on_the_test_clock():
    """In real dates, since the test clock can start at any time."""
    real, zone, at = CALENDARS["cn"], ZoneInfo("Europe/Berlin"), time(2, 30)
    days = [date(2025, 1, 1) + DAY * n for n in range(365)]
    calendar = {
        "holidays": [str(day) for day in days if day in real],
        "valid_until": "2026-12-31",
        "workdays": [str(day) for day in days if day.weekday() > 4 and real.is_working_day(day)],
    }
    with DevNode("2025-01-01T00:00:00+01:00", program=PROGRAM) as node:
        node.client.request("PUT", "/v1/calendars/cn", json=calendar)
        for name, rule in {"nightly": None, "clearing": {"name": "cn"}}.items():
            schedule = {"cron": "30 2 * * *", "timezone": zone.key, "calendar": rule}
            callback = {"url": f"{API}/healthz", "method": "GET"}
            node.client.request("PUT", f"/v1/tasks/{name}", json={"schedule": schedule, "callback": callback})
        start = datetime.now(UTC)
        attempts = node.advance("365d")
        seconds = (datetime.now(UTC) - start).total_seconds()
    for name, wanted in {"nightly": days, "clearing": filter(real.is_working_day, days)}.items():
        found = [(datetime.fromisoformat(one["at"]), one["status"]) for one in attempts if one["task"] == name]
        assert found == [(instant(day, at, zone), 200) for day in wanted], name
    print(f"test clock: the {len(attempts)} callbacks of a year are right, in {seconds:.1f} s")


def main():
    compared = schedules = in_gaps = 0
    for name, real in CALENDARS.items():
        business = {day for day in DAYS if real.is_working_day(day - SHIFT)}
        rows = [f"{day},{'workday' if day in business else 'holiday'}" for day in DAYS if (day in business) != (day.weekday() < 5)]
        subprocess.run([PROGRAM, "calendar", "import", name, "-", "--api", API], input="\n".join(rows), text=True, check=True)
        for (fields, rule, days), zone, at in product(rules(business), map(ZoneInfo, ZONES), TIMES):
            wanted = sorted(due for due in (instant(day, at, zone) for day in days) if FIRST <= due.date() < END)
            schedule = {"cron": f"{at.minute} {at.hour} {fields}", "timezone": zone.key, "calendar": {"name": name, **rule}}
            if not wanted:
                continue
            found = previewed(schedule)
            assert found == wanted, f"{schedule}: {sorted(set(found) ^ set(wanted))[:5]}"
            compared, schedules = compared + len(found), schedules + 1
            in_gaps += sum(due.astimezone(zone).time() != at for due in found)
    assert in_gaps > 0
    print(f"calendars: {compared} due times of {schedules} schedules are right, {in_gaps} of them at the end of a gap")


main()
a_year_on_the_test_clock()
