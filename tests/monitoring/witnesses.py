"""Witnesses: the cases in rules/*.test.yml in which an alert fires or a rule records a value.

endings.py and chart.py replay them under other conditions. A new rule therefore needs only one
handwritten test to be covered by both.
"""

import dataclasses
import pathlib
import re
import subprocess
import tempfile

import yaml

# The cluster of the handwritten tests.
CLUSTER = 'cluster="c"'

FIRING = re.compile(r'ALERTS\{alertname="(\w+)",severity="(\w+)",alertstate="firing"\}')
RECORDED = re.compile(r"\w+:\w+:\w+")
EXPANDING = re.compile(r"(-?[\d.e]+)([+-][\d.e]+)?x(\d+)")
UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


@dataclasses.dataclass
class Witness:
    """Series that make one rule produce a result. Times are in seconds."""

    title: str
    rule: str
    severity: str | None  # None for a recording rule
    time: int
    interval: int
    # Each series of the cluster, with its samples up to and including `time`.
    series: dict[str, list[str]]
    file: pathlib.Path
    # The top-level keys of the test file, except `tests`.
    settings: dict

    def result(self, cluster):
        """Selects what the rule produces for a cluster."""
        if self.severity is None:
            return f'{self.rule}{{cluster="{cluster}"}}'
        return f'ALERTS{{alertname="{self.rule}",severity="{self.severity}",alertstate="firing",cluster="{cluster}"}}'

    def input(self, cluster, more_labels="", suffix=""):
        """The series as promtool's input, moved to another cluster."""
        labels = f'cluster="{cluster}"{more_labels}'
        return [
            {"series": name.replace(CLUSTER, labels), "values": " ".join(samples) + suffix}
            for name, samples in self.series.items()
        ]

    def case(self, series, expectations):
        name = f"{self.rule}: {self.title}"
        return {"name": name, "interval": f"{self.interval}s", "input_series": series, "promql_expr_test": expectations}


def seconds(duration):
    return sum(int(count) * UNITS[unit] for count, unit in re.findall(r"(\d+)([smhd])", duration))


def expand(values):
    """Converts promtool's notation, such as `1+2x3 _x2`, to one word for each sample."""
    samples = []
    for word in values.split():
        if word.startswith("_x"):
            samples += ["_"] * int(word[2:])
        elif match := EXPANDING.fullmatch(word):
            start = float(match[1])
            step = float(match[2] or 0)
            samples += [repr(start + index * step) for index in range(int(match[3]) + 1)]
        else:
            samples.append(word)
    return samples


def read(root):
    """Returns the first witness of each rule in each test case."""
    found = {}
    for file in sorted(pathlib.Path(root, "tests/monitoring/rules").resolve().glob("*.test.yml")):
        settings = yaml.safe_load(file.read_text())
        for case in settings.pop("tests"):
            interval = seconds(case["interval"])
            for check in case.get("promql_expr_test", []):
                if not any(CLUSTER in sample["labels"] for sample in check["exp_samples"]):
                    continue
                if alert := FIRING.fullmatch(check["expr"]):
                    rule, severity = alert.groups()
                elif RECORDED.fullmatch(check["expr"]):
                    rule, severity = check["expr"], None
                else:
                    continue

                time = seconds(check["eval_time"])
                series = {
                    entry["series"]: expand(entry["values"])[: time // interval + 1]
                    for entry in case["input_series"]
                    if CLUSTER in entry["series"]
                }
                witness = Witness(case["name"], rule, severity, time, interval, series, file, settings)
                found.setdefault((case["name"], rule, severity), witness)
    return list(found.values())


def expect(selector, time, is_present):
    """A check that a selector has, or does not have, a result at a time in seconds."""
    samples = [{"labels": "{}", "value": 1}] if is_present else []
    return {"expr": f"group({selector})", "eval_time": f"{time}s", "exp_samples": samples}


def replay(cases, rules_directory):
    """Runs pairs of a witness and a test case against the rule files in a directory. Returns True if all pass."""
    documents = {}
    for witness, case in cases:
        names = [pathlib.Path(path).name for path in witness.settings["rule_files"]]
        files = [pathlib.Path(rules_directory, name).resolve() for name in names]
        assert all(file.exists() for file in files), f"promtool would ignore a missing file among {files}"
        document = {**witness.settings, "rule_files": list(map(str, files)), "tests": []}
        documents.setdefault(witness.file.name, document)["tests"].append(case)

    with tempfile.TemporaryDirectory(prefix="annals-rules.") as directory:
        for name, document in documents.items():
            pathlib.Path(directory, name).write_text(yaml.safe_dump(document))
        command = ["promtool", "test", "rules", *documents]
        done = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode != 0:
        print(done.stdout)
    return done.returncode == 0
