"""Ignore rules in the syntax of .gitignore, as the command line applies them to a push."""

import codecs
import re
from collections.abc import Iterable
from pathlib import Path

IGNORE_FILE = ".ipfsignore"
_TOKEN = re.compile(r"(?<![^/])\*\*(?:/|$)|\*+|\\.|\[[!^]?\]?[^\]]*\]|.", re.DOTALL)


def _lines_of(file: Path) -> list[str]:
    try:
        data = file.read_bytes()
    except FileNotFoundError, NotADirectoryError:
        return []
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return re.split(r"\r\n|\r|\n", data.decode("utf-16" if is_utf16 else "utf-8-sig"))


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
            parts.append(f"[{'^' if is_negated else ''}{members}]")
        elif token == "{" or (open_braces and token in ",}"):
            open_braces += {"{": 1, ",": 0, "}": -1}[token]
            parts.append({"{": "(?:", ",": "|", "}": ")"}[token])
        else:
            parts.append(re.escape(token[-1]))
    return "".join(parts)


class IgnoreRules:
    def __init__(self, folder: Path, more: Iterable[str] = ()) -> None:
        """The rules of a folder's ignore file, followed by `more`."""
        self._rules: list[tuple[re.Pattern[str], bool, bool]] = []
        for line in [*_lines_of(folder / IGNORE_FILE), *more]:
            rule = line if line.endswith("\\ ") else line.rstrip()
            if not rule or rule.startswith("#"):
                continue

            is_negated = rule.startswith("!")
            needs_folder = rule.endswith("/")
            glob = rule.removeprefix("!").removesuffix("/")
            glob = glob.removeprefix("/") if "/" in glob else f"**/{glob}"
            try:
                self._rules.append((re.compile(_expression(glob), re.DOTALL), is_negated, needs_folder))
            except re.error as error:
                raise ValueError(f"invalid ignore rule {line!r}: {error}") from None

    def leaves_out(self, path: str, local: Path) -> bool:
        """Whether the last rule that matches a path below the folder ignores it."""
        for pattern, is_negated, needs_folder in reversed(self._rules):
            if pattern.fullmatch(path) and (not needs_folder or local.is_dir()):
                return not is_negated
        return False
