"""Builds the manual in a new directory: each page as Markdown and as HTML. Usage: build.py MDBOOK DIRECTORY

The pages of docs/ keep their paths, because messages of the binaries name them.
Other pages, and all files that a page links, go below repository/, so that no link leaves the directory.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"

# Code matches too, without the groups, so that brackets inside it are not taken for a link.
LINK = re.compile(
    r"^ *```(?s:.*?)^ *```|`[^`\n]*`|\[(?P<text>[^\[\]]*)\]\((?P<file>[^():#\s]+)(?P<anchor>#[^()\s]*)?\)",
    re.MULTILINE,
)


def linked_pages(text: str) -> Iterator[Path]:
    """The pages that this part of the index links."""
    files = (DOCS / link["file"] for link in LINK.finditer(text) if link["file"])
    return (file.resolve() for file in files if file.suffix == ".md")


def all_pages() -> set[Path]:
    return {*DOCS.rglob("*.md"), *linked_pages(INDEX.read_text("utf-8"))}


def path_in_manual(file: Path) -> Path:
    path = file.relative_to(DOCS) if file.is_relative_to(DOCS) else "repository" / file.relative_to(ROOT)
    # a browser downloads source files instead of showing them
    return path if path.suffix in (".md", ".png", ".gif", ".svg") else Path(f"{path}.txt")


def navigation() -> str:
    """Returns mdBook's SUMMARY.md: the sections of the index, with each page where the index first links it."""
    lines, unlisted = ["[Contents](README.md)\n"], all_pages() - {INDEX}
    for line in INDEX.read_text("utf-8").splitlines():
        if line.startswith("## "):
            lines.append(f"\n{line[1:]}\n")
        for page in linked_pages(line):
            if page in unlisted:
                unlisted.remove(page)
                title = page.read_text("utf-8").partition("\n")[0].removeprefix("# ")
                lines.append(f"- [{title}]({path_in_manual(page)})")
    if unlisted:
        names = ", ".join(sorted(str(page.relative_to(ROOT)) for page in unlisted))
        sys.exit(f"the navigation lacks {names}; add a link to docs/README.md")
    return "\n".join(lines) + "\n"


def write(file: Path, content: bytes, directory: Path) -> None:
    path = directory / path_in_manual(file)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def copy_page(page: Path, directory: Path) -> None:
    """Copies the page and the files that it links, and adjusts its links to their paths in the manual."""

    def adjust(link: re.Match[str]) -> str:
        if not link["file"]:
            return link[0]
        file = (page.parent / link["file"]).resolve()
        if not file.exists():
            sys.exit(f"{page.relative_to(ROOT)}: dead link to {link['file']}")
        if file.is_dir():
            return link["text"]
        if file.suffix != ".md":
            write(file, file.read_bytes(), directory)
        path = os.path.relpath(path_in_manual(file), path_in_manual(page).parent)
        return f"[{link['text']}]({path}{link['anchor'] or ''})"

    write(page, LINK.sub(adjust, page.read_text("utf-8")).encode(), directory)


def main(mdbook: str, manual: Path) -> None:
    if manual.exists():
        sys.exit(f"{manual} exists; remove it, or name a new directory")
    with tempfile.TemporaryDirectory() as work:
        source = Path(work, "src")
        for page in sorted(all_pages()):
            copy_page(page, source)
        shutil.copytree(source, manual)
        (source / "SUMMARY.md").write_text(navigation(), "utf-8")
        for name in ("book.toml", "manual.css"):
            shutil.copy(HERE / name, work)
        environment = {**os.environ, "MDBOOK_LOG": "warn"}
        built = subprocess.run([mdbook, "build", work], env=environment, stderr=subprocess.PIPE, text=True)
        # mdBook only warns if text such as <name> is taken for a tag, and disappears from the page
        if built.returncode or built.stderr:
            sys.exit(f"mdBook failed or warned:\n{built.stderr}")
        shutil.copytree(Path(work, "book"), manual, dirs_exist_ok=True)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
