#!/usr/bin/env python3
"""Builds the manual with mdBook in target/book/html. Its chapters are the tables of docs/README.md."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BOOK = ROOT / "target/book"
LINK = re.compile(r"\]\((?!\w+:)([^)#\s]+)")
SETTINGS = '[book]\ntitle = "The Weft manual"\n[build]\nbuild-dir = "html"\ncreate-missing = false\n'


def copy(file: Path, pages: list[Path]) -> None:
    """Copies a file and those that it links to, and lists the pages among them."""
    target = BOOK / "src" / file.relative_to(ROOT)
    if target.exists():
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    if file.suffix != ".md":
        shutil.copy(file, target)
        return
    text = file.read_text()
    # mdBook renames these pages, but not the links to them.
    target.write_text(LINK.sub(lambda link: link[0].replace("README.md", "index.html"), text))
    pages.append(file)
    for link in LINK.findall(text):
        if not (file.parent / link).is_file():
            sys.exit(f"error: {file.relative_to(ROOT)}: {link} is no file")
        copy((file.parent / link).resolve(), pages)


def main() -> None:
    shutil.rmtree(BOOK, ignore_errors=True)
    index = ROOT / "docs/README.md"
    pages: list[Path] = []
    copy(index, pages)
    pages.remove(index)
    summary = ["# Summary\n\n[Contents](docs/README.md)"]
    for part, title, link in re.findall(r"(?m)^## (.*)|^\| \[(.*?)\]\((.*?)\)", index.read_text()):
        if part:
            summary.append(f"\n# {part}\n")
            continue
        page = (index.parent / link).resolve()
        pages.remove(page)
        summary.append(f"- [{title}]({page.relative_to(ROOT)})")
    summary.append("\n# More\n")
    summary += [f"- [{it.read_text().splitlines()[0][2:]}]({it.relative_to(ROOT)})" for it in sorted(pages)]
    (BOOK / "src/SUMMARY.md").write_text("\n".join(summary) + "\n")
    (BOOK / "book.toml").write_text(SETTINGS)
    subprocess.run(["mdbook", "build", BOOK], check=True)
    # mdBook copies the first chapter here, where its links lead nowhere.
    (BOOK / "html/index.html").write_text('<meta http-equiv="refresh" content="0; url=docs/index.html">\n')
    print(BOOK / "html/index.html")


if __name__ == "__main__":
    main()
