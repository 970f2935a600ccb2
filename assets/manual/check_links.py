"""Checks that each link of a built manual leads to a file and an anchor in it. Usage: check_links.py DIRECTORY

A page may link to the web, but must load no picture, script or style from there.
"""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and not (tag == "a" and urlsplit(value).scheme):
                self.links.append(value)


def main(manual: Path) -> None:
    files = {path for path in manual.rglob("*") if path.is_file()}
    pages = {path: Page(path) for path in sorted(files) if path.suffix == ".html"}

    def resolves(path: Path, link: str) -> bool:
        url = urlsplit(link)
        target = (path.parent / unquote(url.path)).resolve() if url.path else path
        has_anchor = not url.fragment or (target in pages and unquote(url.fragment) in pages[target].anchors)
        return not url.netloc and target in files and has_anchor

    links = [(path, link) for path, page in pages.items() for link in page.links]
    dead = [f"{path.relative_to(manual)}: dead link to {link}" for path, link in links if not resolves(path, link)]
    if dead or not links:
        sys.exit("\n".join(dead) or f"{manual} has no links")
    print(f"{len(links)} links of {len(pages)} pages resolve")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
