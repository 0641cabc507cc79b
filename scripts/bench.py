#!/usr/bin/env python3
"""Runs one benchmark of doc/reference/performance.md with real processes. Prints figures, and fails if work is lost or repeated.

The programs take turns in each round, so that a change in the machine's speed affects them alike.
Where a case uses `xcron bench`, the first program generates the load for all of them.
"""

import argparse
import importlib
import os
import pkgutil
import statistics
from collections.abc import Callable

from benchmarks import cases
from benchmarks.trial import Figures, Trial, shown

Case = Callable[[Trial], Figures]


def find_cases() -> dict[str, Case]:
    modules = (importlib.import_module(f"{cases.__name__}.{module.name}") for module in pkgutil.iter_modules(cases.__path__))
    return {case.__name__.replace("_", "-"): case for module in modules for case in module.CASES}


def executable(path: str) -> str:
    if not (os.path.isfile(path) and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{path} is not an executable file")
    return os.path.abspath(path)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments(by_name: dict[str, Case]) -> argparse.Namespace:
    listing = "".join(f"\n  {name:14} {str(case.__doc__).splitlines()[0]}" for name, case in by_name.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"cases:{listing}", formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("case", choices=by_name, metavar="CASE", help="one of the cases below")
    parser.add_argument("programs", nargs="+", type=executable, metavar="PROGRAM", help="an xcron binary")
    parser.add_argument("--rounds", type=positive, default=1, help="turns for each program (default: 1)")
    parser.add_argument("--millions", type=positive, default=10, help="size of the import of `pending` (default: 10)")
    parser.add_argument("--count", type=positive, default=100_000, help="number of timers in `move` and `day-outage` (default: 100,000)")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="cluster size of `instructions`, `order-cpu` and `timers` (default: 1)")
    parser.add_argument("--profiles", metavar="FOLDER", help="keeps the profiles of `instructions`, for callgrind_annotate")
    timers = parser.add_argument_group("options of the `timers` cases")
    timers.add_argument("--percent", type=positive, default=100, help="scales the backlogs and the durations (default: 100)")
    sdks = ["python", "typescript", "go", "java", "rust"]
    parser.add_argument("--sdk", choices=sdks, help="limits a case that measures several SDKs to one (default: all that it has)")
    slowdown = (
        "for a slow machine: divides the rates of orders, and multiplies the time to store a backlog "
        "and the handlers' time in `timers-steady` and `timers-scale` (default: 1)"
    )
    timers.add_argument("--slowdown", type=positive, default=1, help=slowdown)
    return parser.parse_args()


def medians(rounds: list[Figures]) -> Figures:
    return {name: statistics.median(figures[name] for figures in rounds if name in figures) for name in rounds[0]}


def main() -> None:
    by_name = find_cases()
    arguments = parse_arguments(by_name)
    rounds: dict[str, list[Figures]] = {program: [] for program in arguments.programs}
    for program in arguments.programs * arguments.rounds:
        with Trial(program, arguments) as trial:
            rounds[program].append(by_name[arguments.case](trial))
        print(f"{program}: {shown(rounds[program][-1])}", flush=True)
    summary = {program: medians(own) for program, own in rounds.items()}
    if arguments.rounds > 1:
        for program, figures in summary.items():
            print(f"median of {program}: {shown(figures)}")
    first, *others = summary
    for other in others:
        ratios = {name: value / summary[other][name] for name, value in summary[first].items() if summary[other].get(name)}
        print(f"{first} against {other}: {shown(ratios)}")


if __name__ == "__main__":
    main()
