"""Searches a built manual in Chromium, from local files and without a network. Usage: check_search.py DIRECTORY"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote

# The page that must be among the first three results of each search.
SEARCHES = {
    "restore one key": "operations/backup.html",
    "revoke a token": "operations/access.html",
    "split brain": "operations/runbook.html",
    "fencing token": "using/locks.html",
    "clean restart": "operations/restart.html",
    "disk full": "operations/runbook.html",
    "revoke leaked token": "operations/access.html",
    "write timeout retry": "using/clients.html",
    "multi region": "operations/sizing.html",
    "prometheus metrics alerts": "operations/monitoring.html",
}


def search(manual: Path, words: str) -> list[str]:
    """Returns the page of each result, best first."""
    with tempfile.TemporaryDirectory() as profile:
        command = [
            "chromium",
            "--headless",
            "--disable-gpu",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--host-resolver-rules=MAP * ~NOTFOUND",
            f"--user-data-dir={profile}",
            *(["--no-sandbox"] if os.geteuid() == 0 else []),
            # it prints after the load event, which waits for the script with the search index
            "--dump-dom",
            f"{(manual / 'index.html').as_uri()}?search={quote(words)}",
        ]
        browser = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=120)
    if browser.returncode:
        sys.exit(f"Chromium failed:\n{browser.stderr}")
    return re.findall(r'<a href="([^"?]+)\?highlight=', browser.stdout)


def main(manual: Path) -> None:
    failures = []
    for words, page in SEARCHES.items():
        first = search(manual, words)[:3]
        print(f"{words}: {', '.join(first)}")
        if page not in first:
            failures.append(f"a search for '{words}' lacks {page} in its first three results; use these words there")
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
