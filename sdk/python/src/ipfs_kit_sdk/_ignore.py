"""The ignore files of a folder and its subfolders, as the command line applies them.

The package pathspec would send files that the command leaves out: it lacks `*.{pem,key}` and POSIX classes, and its
`!folder/` includes all files below that folder, whatever the ignore files above say.
"""

import json
import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

IGNORE_FILE = ".ipfsignore"
MAX_FILE_BYTES = 1 << 20
_TOKEN = re.compile(r"(?<![^/])\*\*(?:/|$)|\*+|\\.|\[[!^]?\]?(?:\[:\w+:\]|[^\]])*\]|.", re.DOTALL)
_POSIX_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "blank": r" \t",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r" \t-\r",
    "upper": "A-Z",
    "xdigit": "0-9A-Fa-f",
}


class _Rule(NamedTuple):
    pattern: re.Pattern[str]
    is_negated: bool
    needs_folder: bool


def _lines_of(file: Path) -> list[str]:
    if not os.path.lexists(file) or file.is_dir():
        return []
    if not file.is_file() or file.stat().st_size > MAX_FILE_BYTES:
        raise ValueError(f"{file} is no readable file of at most {MAX_FILE_BYTES} bytes; repair or remove it")

    data = file.read_bytes()
    with suppress(UnicodeDecodeError):
        text = data.decode(json.detect_encoding(data))
        # PowerShell's `>>` appends UTF-16 to UTF-8, and such rules would match nothing.
        if "\0" not in text:
            return [line.lstrip("\ufeff") for line in re.split(r"\r\n|\r|\n", text)]
    raise ValueError(f"{file} is no text; save it as UTF-8")


def _expression(glob: str) -> str:
    parts = []
    open_braces = 0
    for token in _TOKEN.findall(glob):
        if token == "**/":
            parts.append("(?:.*/)?")
        elif token == "**" and (not parts or parts[-1] == "/"):
            parts.append(".+")
        elif token.startswith("*"):
            parts.append("[^/]*")
        elif token == "?":
            parts.append("[^/]")
        elif token.startswith("[") and len(token) > 2:
            is_negated = token[1] in "!^"
            members = token[1 + is_negated : -1].replace("\\", "\\\\").replace("[", "\\[")
            for name, ranges in _POSIX_CLASSES.items():
                members = members.replace(f"\\[:{name}:]", ranges)
            parts.append(f"[{'^' if is_negated else ''}{members}]")
        elif token == "{" or (open_braces and token in ",}"):
            open_braces += {"{": 1, ",": 0, "}": -1}[token]
            parts.append({"{": "(?:", ",": "|", "}": ")"}[token])
        else:
            parts.append(re.escape(token[-1]))
    return "".join(parts)


def _parse(lines: Iterable[str], source: object) -> list[_Rule]:
    rules = []
    for line in lines:
        rule = line if line.endswith("\\ ") else line.rstrip(" ")
        if not rule or rule.startswith("#"):
            continue

        glob = rule.removeprefix("!").removesuffix("/")
        glob = glob.removeprefix("/") if "/" in glob else f"**/{glob}"
        try:
            rules.append(_Rule(re.compile(_expression(glob), re.DOTALL), rule.startswith("!"), rule.endswith("/")))
        except re.error as error:
            raise ValueError(f"invalid rule {line!r} in {source}: {error}") from None
    return rules


def _last_match(rules: list[_Rule], path: str, is_folder: bool) -> _Rule | None:
    return next((rule for rule in reversed(rules) if (is_folder or not rule.needs_folder) and rule.pattern.fullmatch(path)), None)


class IgnoreRules:
    """As in Git, the deepest file with a matching rule decides, and in it the last rule. The rules of `more` beat all files."""

    def __init__(self, root: Path, more: Iterable[str] = ()) -> None:
        self._root = root
        self._more = _parse(more, "ignore=")
        self._by_folder: dict[str, list[_Rule]] = {}

    def leaves_out(self, path: str, is_folder: bool) -> bool:
        """Whether the rules name a path below the root. Its parents are not checked."""
        rule = _last_match(self._more, path, is_folder)
        folder = path
        while folder and not rule:
            folder = folder.rpartition("/")[0]
            if rules := self._of_folder(folder):
                rule = _last_match(rules, path[len(folder) :].lstrip("/"), is_folder)
        return rule is not None and not rule.is_negated

    def ignored_part(self, path: str, is_folder: bool) -> str | None:
        """The first of a path's parents that the rules name, or else the path if they name it."""
        names = path.split("/")
        parts = ("/".join(names[:depth]) for depth in range(1, len(names) + 1))
        return next((part for part in parts if self.leaves_out(part, is_folder or part != path)), None)

    def _of_folder(self, folder: str) -> list[_Rule]:
        if folder not in self._by_folder:
            file = self._root / folder / IGNORE_FILE
            self._by_folder[folder] = _parse(_lines_of(file), file)
        return self._by_folder[folder]
