"""Tests of the runner. A mistake here would report a failure or a skipped test as a pass."""

import dataclasses
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from . import ledger, report, schedule, skips, steps
from .schedule import Verdict


def step(name, run="true", **fields):
    return steps.Step(name, about="", run=run, **{"budget": 10, "after": [], **fields})


class WithDirectory(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))


class Queue(WithDirectory):
    def run_steps(self, *selected):
        results = schedule.run(selected, self.directory, os.environ, 2, say=id, finished=id)
        return {result.step.name: result for result in results}

    def test_a_failure_blocks_only_the_steps_that_need_it(self):
        results = self.run_steps(
            step("first", "false; true"),
            step("pipe", "false | true"),
            step("killed", "kill -9 $$"),
            step("second", after=["first"]),
            step("third", after=["second"]),
            step("other"),
        )
        verdicts = {name: result.verdict for name, result in results.items()}
        expected = dict.fromkeys(["first", "pipe", "killed"], Verdict.FAILED)
        expected |= {"second": Verdict.BLOCKED, "third": Verdict.BLOCKED, "other": Verdict.PASSED}
        self.assertEqual(verdicts, expected)

    def test_a_step_that_does_not_run_to_its_end_is_a_skip(self):
        results = self.run_steps(step("unsupported", "echo no root; exit 77"), step("slow", "sleep 60", seconds_max=0))
        self.assertEqual({result.verdict for result in results.values()}, {Verdict.SKIPPED})
        self.assertEqual(skips.of(results["unsupported"]), [skips.Skip("unsupported", "the whole step", "no root")])
        self.assertEqual([skip.test for skip in skips.of(results["slow"])], ["the rest of the step"])

    def test_a_skip_is_listed_for_its_step_and_its_name(self):
        command = r"printf 'test_a[1]\twhy\ntest_b\twhy\n' >>$TEST_SKIPS"
        results = self.run_steps(step("one", command), step("two", command))
        entries = [{"steps": ["one"], "tests": ["test_a*"]}]
        self.assertEqual([skip.test for skip in skips.unlisted(results["one"], entries)], ["test_b"])
        self.assertEqual(len(skips.unlisted(results["two"], entries)), 2)

    def test_no_two_steps_share_a_directory(self):
        results = self.run_steps(step("smoke", 'mkdir "$out"'), step("smoke:kill", 'mkdir "$out"'))
        self.assertEqual({result.verdict for result in results.values()}, {Verdict.PASSED})

    def test_a_test_that_cargo_ignores_is_a_skip(self):
        results = self.run_steps(step("unit", "echo 'test a::b ... ok'; echo 'test a::c ... ignored, slow'"))
        self.assertEqual([skip.test for skip in skips.of(results["unit"])], ["a::c"])

    def test_running_steps_reserve_at_most_all_cores(self):
        faults = step("faults", cores=1)
        large = step("large", cores=1.5)
        small = step("small", cores=0.5)
        self.assertEqual(schedule.next_to_start([small, large], [faults], set(), 2), small)
        self.assertEqual(schedule.next_to_start([large, small], [faults], set(), 2), None)
        self.assertEqual(schedule.next_to_start([large], [], set(), 1), large)

    def test_background_steps_run_one_at_a_time_beside_any_other(self):
        lint = step("lint", background=True)
        self.assertEqual(schedule.next_to_start([lint], [step("all", cores=2)], set(), 2), lint)
        self.assertEqual(schedule.next_to_start([lint], [step("build", background=True)], set(), 2), None)


class Definitions(unittest.TestCase):
    def setUp(self):
        self.steps = steps.load()

    def test_the_rotation_visits_every_slice(self):
        count = sum(len(step.slices) for step in self.steps.values())
        names = {steps.rotating_slice(self.steps, turn).name for turn in range(1000, 1000 + count)}
        self.assertEqual(len(names), count)

    def test_a_slice_is_not_a_long_run(self):
        self.assertIsNone(steps.rotating_slice(self.steps, 0).tier)

    def test_every_path_that_a_long_run_covers_exists(self):
        # After a move, the entry of the run would otherwise never become outdated.
        for long_run in steps.in_tiers(self.steps, "long"):
            for path in [*ledger.COVERED_BY_ALL, *long_run.covers]:
                self.assertTrue((steps.ROOT / path).exists(), f"{long_run.name} covers {path}")

    def test_the_ledger_and_the_list_of_skips_name_only_steps_that_exist(self):
        self.assertLessEqual(set(ledger.Ledger().entries()), set(self.steps))
        for entry in skips.load_listed():
            self.assertLessEqual(set(entry["steps"]), {*self.steps, "*:*"})

    def test_the_manual_says_when_to_start_each_long_run(self):
        page = (steps.ROOT / "docs/internals/testing.md").read_text()
        for long_run in steps.in_tiers(self.steps, "long"):
            self.assertTrue(f"| `{long_run.name}` |" in page, long_run.name)


class Ledger(WithDirectory):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, TEST_LEDGER=""))
        self.git("init")
        (self.directory / "tests").mkdir()
        self.commit(ledger.RELATIVE_PATH, "")
        self.commit(steps.STEPS_PATH, 'long.run = "true"')
        self.commit("code", "1")
        self.ledger = ledger.Ledger(self.directory)
        self.long_run = step("long", tier="long", covers=["code"])

    def git(self, *arguments):
        settings = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
        ledger.git(self.directory, *settings, *arguments).check_returncode()

    def commit(self, file, content):
        (self.directory / file).write_text(content)
        self.git("add", file)
        self.git("commit", "-m", file)

    def test_an_entry_allows_a_release_until_what_it_covers_changes(self):
        self.assertIn("never", self.ledger.objection(self.long_run))
        self.ledger.record("long", self.ledger.tested_commit(), 1, ledger.PASSED)
        self.commit("unrelated", "1")
        self.assertIsNone(self.ledger.objection(self.long_run))
        self.commit("code", "2")
        self.assertIn("outdated", self.ledger.objection(self.long_run))

    def test_the_track_record_outdates_no_entry(self):
        suite = dataclasses.replace(self.long_run, covers=["jepsen-tests"])
        self.ledger.record("long", self.ledger.tested_commit(), 1, ledger.PASSED)
        (self.directory / "jepsen-tests").mkdir()
        self.commit(ledger.TRACK_RECORD, "figures")
        self.assertIsNone(self.ledger.objection(suite))
        self.commit("jepsen-tests/code", "1")
        self.assertIn("outdated", self.ledger.objection(suite))

    def test_a_changed_script_or_a_new_file_outdates_an_entry(self):
        self.ledger.record("long", self.ledger.tested_commit(), 1, ledger.PASSED)
        self.assertIn("outdated", self.ledger.objection(dataclasses.replace(self.long_run, run="false")))
        (self.directory / "Cargo.toml").touch()
        self.assertIn("outdated", self.ledger.objection(self.long_run))

    def test_a_red_entry_or_an_unknown_commit_prevents_a_release(self):
        self.ledger.record("long", self.ledger.tested_commit(), 1, "failed")
        self.assertIn("did not pass", self.ledger.objection(self.long_run))
        self.ledger.record("long", "0123456789ab", 1, ledger.PASSED)
        self.assertIn("does not have", self.ledger.objection(self.long_run))

    def test_only_the_ledger_may_differ_from_the_tested_commit(self):
        commit = self.ledger.tested_commit()
        self.ledger.record("long", commit, 1, ledger.PASSED)
        self.assertEqual(self.ledger.tested_commit(), commit)
        (self.directory / "new").touch()
        self.assertIsNone(self.ledger.tested_commit())

    def test_the_stalest_run_has_no_entry_or_the_oldest(self):
        self.ledger.path.write_text("run\nnew\tc\t2026-02-01T00:00Z\t1\tpassed\nold\tc\t2026-01-01T00:00Z\t1\tpassed\n")
        runs = [dataclasses.replace(self.long_run, name=name) for name in ("new", "old", "never")]
        self.assertEqual([run.name for run in self.ledger.stalest_first(runs)], ["never", "old", "new"])

    def test_a_variable_that_can_shrink_a_run_is_noticed(self):
        environment = ["PATH", "ANNALS_CACHE", "ANNALS_MODEL_CASES"]
        self.assertEqual(ledger.altering_variables(environment), ["ANNALS_MODEL_CASES"])


class Report(unittest.TestCase):
    def test_the_durations_of_all_three_harnesses_are_read(self):
        output = "    PASS [   1.500s] ( 1/20) store a::b\n2.50s call     test_a.py::test_b\n  ✔ a read (500ms)\n"
        self.assertEqual(report.durations(output), {"store a::b": 1.5, "test_a.py::test_b": 2.5, "a read": 0.5})
