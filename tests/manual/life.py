"""The life of the production guide's cluster, told by sections of the guides."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from page import Step, parse
from places import ROOT

GUIDES = ROOT / "docs/guides"
PRODUCTION = GUIDES / "production.md"
CHECKS = Path(__file__).with_name("life.md")


@dataclass
class Chapter:
    """A section of a page. Without `is_usual`, only a cluster of the old release goes through it."""

    page: Path
    heading: str
    is_usual: bool = True

    def steps(self) -> list[Step]:
        text = self.page.read_text()
        start = text.index(f"\n## {self.heading}\n") + 1
        section = re.split(r"\n## ", text[start:])[0]
        return parse("\n" * text.count("\n", 0, start) + section)


CHAPTERS = [
    Chapter(CHECKS, "Before the upgrade", is_usual=False),
    Chapter(GUIDES / "upgrades.md", "Rolling upgrade"),
    Chapter(CHECKS, "After the upgrade", is_usual=False),
    Chapter(GUIDES / "upgrades.md", "Feature switches"),
    Chapter(GUIDES / "scaling.md", "Move the data to another disk"),
    Chapter(GUIDES / "scaling.md", "Add a node"),
    Chapter(GUIDES / "scaling.md", "Change the weight or zone of a node"),
    Chapter(GUIDES / "scaling.md", "Change the number of replicas"),
    Chapter(GUIDES / "scaling.md", "Cancel a change"),
    Chapter(GUIDES / "scaling.md", "Follow a change"),
    Chapter(GUIDES / "recovery.md", "A node is down"),
    Chapter(GUIDES / "scaling.md", "Replace a dead node"),
    Chapter(GUIDES / "access.md", "Renew a credential"),
    Chapter(GUIDES / "recovery.md", "Restore a node from a snapshot"),
    Chapter(GUIDES / "recovery.md", "A disk is lost"),
    Chapter(GUIDES / "recovery.md", "Data was deleted by mistake"),
    Chapter(GUIDES / "recovery.md", "A disk is full"),
    Chapter(GUIDES / "scaling.md", "Remove a node"),
    Chapter(CHECKS, "At the end", is_usual=False),
]


def steps(old_release: Path | None) -> Iterator[tuple[Path, Step]]:
    """An old release builds the cluster by its own guide, with its own package."""
    guide = (old_release or ROOT) / PRODUCTION.relative_to(ROOT)
    text = guide.read_text()
    if old_release:
        text = text.replace("install ./dynamokv_", "install ./old/dynamokv_")
    yield from ((guide, step) for step in parse(text))

    for chapter in CHAPTERS:
        if chapter.is_usual or old_release:
            yield from ((chapter.page, step) for step in chapter.steps())


def other_steps(page: Path) -> list[Step]:
    """Returns the steps of a page that are no part of the life."""
    own = [chapter for chapter in CHAPTERS if chapter.page == page.resolve()]
    lines = {step.line for chapter in own for step in chapter.steps()}
    return [step for step in parse(page.read_text()) if step.line not in lines]
