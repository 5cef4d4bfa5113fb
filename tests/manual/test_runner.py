#!/usr/bin/env python3
"""Shows that run.py passes a true page and fails a false one. Needs no `dynamokv`."""

import fcntl
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from matching import matches
from places import can_isolate

TRUE_PAGE = """
```python title="greet.py"
print("it's tea")
```

<!-- run: count=0 -->
```console
$ python3 \\
    greet.py
it's tea
$ echo $((++count))    # until it is 3
3
$ cat <<EOF
count $count
EOF
count 3
$ sleep 1000 &
$ kill -9 %1; wait; echo stopped
stopped
$ (echo refused; exit 4)
refused
$ echo $?
4
$ echo 'waiting: n1 is busy'; echo done
done
$ seq 100000
```

<!-- not run: it would fail -->
```sh
false
```
"""

# Each page, and a part of its report.
FALSE_PAGES = {
    "```console\n$ echo tea\nmilk\n```": "expected:\n    milk\nactual:\n    tea",
    "```console\n$ true\n$ false\n```": "page.md:3: this command exited with status 1",
    "```console\n$ echo a; echo error: b; false\na\n...\n```": "status 1",
    "```console\ntea\n```": "must begin with a prompt",
    "```sh\nfor each in false true; do\n$each\ndone\n```": "status 1",
    "```sh\nfalse && true\n```": "status 1",
    "```sh\nexit\n```": "did not return",
    "```sh\necho 'tea\n```": "incomplete",
    "```sh\ntrue": "malformed",
    "```python\nprint()\n```": "neither run nor marked",
    "<!-- run: false -->": "status 1",
    "```rust\nfn main() { tea }\n```": "cannot find value",
    "```rust\nfn main() {}\n```\n```text\ntea\n```": "actual:\n    (no output)",
}


def run(page: str, *options: str) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "page.md")
        file.write_text(page)
        runner = [sys.executable, str(Path(__file__).with_name("run.py"))]
        command = [*runner, "/bin/false", str(file), "--build", os.devnull, *options]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)


class Matching(unittest.TestCase):
    def test_what_varies_between_runs_may_differ(self) -> None:
        self.assertTrue(matches("by ...\n...\nend", "by  n1\na\nb\nend"))
        self.assertTrue(matches("0123456789abcdef 5 ms", "fedcba9876543210 1.2 s"))
        self.assertTrue(matches("A  B\nn1  up\nn2  down", "A  B\nn2  down\nn1  up"))

    def test_nothing_else_may_differ(self) -> None:
        self.assertFalse(matches("2 siblings", "3 siblings"))
        self.assertFalse(matches("a...", "a\nb"))
        self.assertFalse(matches("a\nb", "b\na"))
        self.assertFalse(matches("A  B\n...  up\n...  up", "A  B\nn1  up\nn2  down"))


@unittest.skipUnless(can_isolate(), "namespaces cannot be made")
class Pages(unittest.TestCase):
    def test_a_true_page_passes(self) -> None:
        done = run(TRUE_PAGE)
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertIn("not run: it would fail", done.stdout)

    def test_false_pages_fail(self) -> None:
        for page, report in FALSE_PAGES.items():
            with self.subTest(page):
                done = run(page)
                self.assertEqual(done.returncode, 1)
                self.assertIn(report, done.stdout)

    def test_waiting_ends(self) -> None:
        for command in ("sleep 1000", "false # after a while", "dynamokv serve &"):
            with self.subTest(command):
                done = run(f"```sh\n{command}\n```", "--patience", "0.3")
                self.assertIn("page.md:2: this command", done.stdout)

    def test_no_process_outlives_its_page(self) -> None:
        with tempfile.NamedTemporaryFile() as lock:
            done = run(f"```sh\nflock {lock.name} setsid --fork sleep 1000\n```")
            self.assertEqual(done.returncode, 0, done.stdout)
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


if __name__ == "__main__":
    unittest.main()
