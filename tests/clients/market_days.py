"""Runs the manual's recipe for business days with the real libraries. Usage: market_days.py PROGRAM API DOC_FOLDER"""

import json
import os
import subprocess
import sys
import tempfile
import unittest
import urllib.request
from pathlib import Path

PROGRAM, API, DOC_FOLDER = sys.argv[1:]


def first_block(language: str, page: str = "guides/calendars.md") -> str:
    text = Path(DOC_FOLDER, page).read_text(encoding="utf-8")
    return text.split(f"```{language}\n")[1].split("```")[0]


def import_market(market: str, years: str = "2026 2027") -> subprocess.CompletedProcess[str]:
    """Runs the manual's command for one market. The libraries are already installed, in pinned versions."""
    [command] = [line for line in first_block("sh").splitlines() if f"business_days.py {market} " in line]

    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "business_days.py").write_text(first_block("python"), encoding="utf-8")
        Path(folder, "xcron").symlink_to(PROGRAM)
        path = os.pathsep.join([folder, str(Path(sys.executable).parent), os.environ["PATH"]])

        return subprocess.run(
            ["sh", "-c", command.replace("2026 2027", years)],
            cwd=folder,
            env=os.environ | {"PATH": path, "XCRON_API": API},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )


def stored(market: str, field: str, prefix: str) -> str:
    """Returns the calendar's holidays or workdays that start with `prefix`, without that prefix."""
    with urllib.request.urlopen(f"{API}/v1/calendars/{market}", timeout=60) as response:
        dates: list[str] = json.load(response)[field]

    return " ".join(date.removeprefix(prefix) for date in dates if date.startswith(prefix))


class Recipe(unittest.TestCase):
    def imported(self, market: str) -> str:
        result = import_market(market)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def test_the_federal_reserve_is_open_before_a_saturday_holiday(self) -> None:
        self.imported("us")

        # The dates are those of richmondfed.org/about_us/holiday_schedule.
        self.assertEqual(stored("us", "holidays", "2027-"), "01-01 01-18 02-15 05-31 07-05 09-06 10-11 11-11 11-25")

    def test_japanese_banks_close_around_new_year(self) -> None:
        self.imported("jp")

        self.assertEqual(stored("jp", "holidays", "2026-01-"), "01 02 12")
        self.assertEqual(stored("jp", "holidays", "2027-12-"), "31")

    def test_china_works_on_some_weekends(self) -> None:
        self.imported("cn")

        self.assertEqual(stored("cn", "workdays", "2026-"), "01-04 02-14 02-28 05-09 09-20 10-10")
        self.assertEqual(stored("cn", "holidays", "2026-10-"), "01 02 05 06 07")

    def test_a_year_without_data_saves_nothing(self) -> None:
        self.imported("cn")

        # The pinned `holidays` has 2025, only estimates the years up to 2100, and has nothing after that.
        for years in ["2025 2040", "2101 2101"]:
            result = import_market("cn", years)

            self.assertNotEqual(result.returncode, 0)
            self.assertIn("no data for cn", result.stderr)
            self.assertEqual(stored("cn", "holidays", "2025-"), "")

    def test_the_manual_shows_the_real_output(self) -> None:
        self.assertIn(first_block("text"), self.imported("us"))

    def test_the_chinese_page_has_the_same_commands_and_output(self) -> None:
        for language in ["sh", "text"]:
            self.assertEqual(first_block(language, "zh/calendars.md"), first_block(language))


unittest.main(argv=sys.argv[:1])
