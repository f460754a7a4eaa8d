"""A pytest plugin that appends each skipped test to the file that TEST_SKIPS names.

Load it with `-p pytest_skips`. A line has the test's path from the root of the repository, its name,
a tab, and the reason. scripts/test compares the file with tests/skips.toml.
"""

import os
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


def pytest_configure(config):
    # The main process receives the reports of all workers of pytest-xdist.
    is_worker = hasattr(config, "workerinput")
    if os.environ.get("TEST_SKIPS") and not is_worker:
        config.pluginmanager.register(SkipRecorder(config.rootpath.resolve(), os.environ["TEST_SKIPS"]))


class SkipRecorder:
    def __init__(self, suite, file):
        self.prefix = suite.relative_to(REPOSITORY) if suite.is_relative_to(REPOSITORY) else suite.name
        self.file = file

    def pytest_collectreport(self, report):
        self.record(report)

    def pytest_runtest_logreport(self, report):
        self.record(report)

    def record(self, report):
        if not report.skipped:
            return
        if hasattr(report, "wasxfail"):
            reason = f"expected to fail: {report.wasxfail}"
        else:
            _, _, message = report.longrepr
            reason = message.removeprefix("Skipped: ")
        with open(self.file, "a") as skips:
            skips.write(f"{self.prefix}/{report.nodeid}\t{' '.join(reason.split())}\n")
