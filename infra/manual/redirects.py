"""Prints redirects.txt as a table for mdBook's book.toml.

Run it in the repository root: python3 infra/manual/redirects.py
"""

import json
import posixpath
from pathlib import Path

from stage import staged_path


def site_address(address: str) -> str:
    path, separator, anchor = address.partition("#")
    return f"{staged_path(path).removesuffix('.md')}.html{separator}{anchor}"


def main() -> None:
    print("\n[output.html.redirect]")
    for line in Path(__file__).with_name("redirects.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            old, new = map(site_address, line.split())
            # Relative targets also work when the site is opened from a disk.
            target = posixpath.relpath(new, posixpath.dirname(old.partition("#")[0]))
            print(f"{json.dumps('/' + old)} = {json.dumps(target)}")


if __name__ == "__main__":
    main()
