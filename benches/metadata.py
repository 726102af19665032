#!/usr/bin/env python3
"""Measures records about CIDs beside SQLite: imports, queries by index, then a second node that gets them all.

    metadata.py [RECORDS]      default 1000000; IPFS_KIT_BIN names the binary (target/release/ipfs-kit)

Both sync each batch of records, and SQLite gets the same indexes: words, tags, type, size, time and one property. SQLite runs in this
process; a query of ours is an HTTP request to a daemon, and its records are signed when they are imported.
"""

import base64
import contextlib
import hashlib
import json
import os
import pathlib
import random
import sqlite3
import subprocess
import sys
import tempfile
import time
import urllib.parse

COUNT = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
BATCH_BYTES = 192 * 1024
QUERIES = 1_000
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "tests/rigs"))
from daemons import KIT, Daemon

BIN = KIT
TYPES = ["application/pdf", "image/png", "image/jpeg", "text/plain", "video/mp4"]
WORDS = [f"word{n}" for n in range(20_000)]


def cid(number):
    digest = hashlib.sha256(str(number).encode()).digest()
    return "b" + base64.b32encode(b"\x01\x55\x12\x20" + digest).decode().lower().rstrip("=")


def records():
    rng = random.Random(1)
    for number in range(COUNT):
        yield {
            "cid": cid(number),
            "name": f"file-{number}.dat",
            "title": " ".join(rng.choices(WORDS, k=3)),
            "type": rng.choice(TYPES),
            "size": rng.randrange(1 << 30),
            "tags": [f"tag{rng.randrange(5_000)}"],
            "properties": {"pages": rng.randrange(10_000)},
        }


def batches(path):
    batch, size = [], 0
    with open(path, encoding="utf-8") as lines:
        for line in lines:
            if size + len(line) > BATCH_BYTES:
                yield batch
                batch, size = [], 0
            batch.append(json.loads(line))
            size += len(line)
    yield batch


def sqlite(folder, path):
    db = sqlite3.connect(folder / "records.sqlite", isolation_level=None)
    db.executescript("""
        pragma journal_mode = wal; pragma synchronous = full;
        create table records (id integer primary key, cid text unique, name text, title text, type text, size int, pages int, time int);
        create table tags (tag text, id int, primary key (tag, id)) without rowid;
        create index by_name on records (name); create index by_type on records (type); create index by_size on records (size);
        create index by_pages on records (pages); create index by_time on records (time);
        create virtual table words using fts5 (name, title, content = '');
    """)
    began, number = time.monotonic(), 0
    for batch in batches(path):
        db.execute("begin")
        for record in batch:
            number += 1
            row = [number] + [record[key] for key in ("cid", "name", "title", "type", "size")]
            db.execute("insert into records values (?, ?, ?, ?, ?, ?, ?, ?)", (*row, record["properties"]["pages"], number))
            db.executemany("insert into tags values (?, ?)", [(tag, number) for tag in record["tags"]])
            db.execute("insert into words (rowid, name, title) values (?, ?, ?)", (number, record["name"], record["title"]))
        db.execute("commit")
    return db, time.monotonic() - began


def measured(queries, ask):
    times, found = [], 0
    for query in queries:
        began = time.perf_counter()
        found += len(ask(query))
        times.append((time.perf_counter() - began) * 1000)
    times.sort()
    return times[len(times) // 2], times[len(times) * 99 // 100], found


@contextlib.contextmanager
def daemon_on(repo, settings):
    """Yields the process, its swarm address and a function that calls its API."""
    daemon = Daemon(repo, inherit=os.environ, log_file=os.devnull).start("--config", settings)
    try:
        api = daemon.connection(timeout=None)

        def call(path, method="GET"):
            api.request(method, path)
            return json.loads(api.getresponse().read())

        yield daemon.process, daemon.ready.swarm, call
    finally:
        daemon.stop()


def memory(process):
    """Anonymous and all resident memory in MiB."""
    status = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{process.pid}/status").read_text().splitlines())
    return ", ".join(str(int(status[key].split()[0]) // 1024) for key in ("RssAnon", "VmRSS"))


def cpu_seconds(process):
    return sum(map(int, pathlib.Path(f"/proc/{process.pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def receive(repo, settings, address):
    with daemon_on(repo, settings) as (reader, _, call):
        began = time.monotonic()
        call(f"/api/v0/swarm/connect?arg={address}", "POST")
        while call("/api/v2/meta/stats")["records"] < COUNT:
            assert time.monotonic() - began < 900, "the second node does not get the records"
            time.sleep(0.2)
        print(f"| a new node gets all records, s | {time.monotonic() - began:.1f} | | |")
        print(f"| records that it receives, checks and stores in a second of its CPU | {COUNT / cpu_seconds(reader):.0f} | | |")
        time.sleep(5)
        print(f"| its memory five seconds later, MiB: anonymous, in all | {memory(reader)} | | |")


def main():
    rng = random.Random(2)
    tags = [f"tag{rng.randrange(5_000)}" for _ in range(QUERIES)]
    words = [rng.choice(WORDS) for _ in range(QUERIES)]
    names = [f"file-{rng.randrange(COUNT)}.dat" for _ in range(QUERIES)]
    pages = [str(rng.randrange(10_000)) for _ in range(QUERIES)]
    with tempfile.TemporaryDirectory() as scratch:
        folder = pathlib.Path(scratch)
        path = folder / "records.jsonl"
        with open(path, "w", encoding="utf-8") as out:
            out.writelines(json.dumps(record) + "\n" for record in records())
        db, theirs = sqlite(folder, path)
        kit = [BIN, "--repo", folder / "repo"]
        subprocess.run([*kit, "init"], check=True, capture_output=True)
        began = time.monotonic()
        subprocess.run([*kit, "meta", "import", path], check=True, capture_output=True)
        ours = time.monotonic() - began
        print("| | ipfs-kit | SQLite | SQLite's time by ours |\n|---|---|---|---|")
        print(f"| import of {COUNT} records, s | {ours:.1f} | {theirs:.1f} | {theirs / ours:.2f} |")
        author, settings = json.loads(subprocess.check_output([*kit, "id", "--format", "json"]))["id"], folder / "settings.yaml"
        settings.write_text(f"metadata: {{space: bench, authors: [{author}]}}\n")
        began = time.monotonic()
        with daemon_on(folder / "repo", settings) as (daemon, address, call):

            def get(path):
                return call(path)["records"]

            get("/api/v2/meta/query?limit=1")
            print(f"| start with all records, until the first answer, s | {time.monotonic() - began:.2f} | | |")
            tables = "select r.* from records r"
            for what, field, values, sql in [
                ("tag", "tag=", tags, f"{tables} join tags t on t.id = r.id where t.tag = ? order by r.time desc limit 100"),
                ("word", "text~", words, f"{tables} join words w on w.rowid = r.id where words match ? order by r.time desc limit 100"),
                ("name", "name=", names, f"{tables} where name = ? order by time desc limit 100"),
                ("property", "pages=", pages, f"{tables} where pages = ? order by time desc limit 100"),
                ("type", "type=", TYPES * (QUERIES // 5), f"{tables} where type = ? order by id desc limit 100"),
            ]:
                a = measured(values, lambda value: get("/api/v2/meta/query?q=" + urllib.parse.quote(field + value)))
                b = measured(values, lambda value: db.execute(sql, (value,)).fetchall())
                assert a[2] == b[2], f"{what}: {a[2]} records, SQLite has {b[2]}"
                print(f"| query by {what}, ms, p50 and p99 | {a[0]:.2f}, {a[1]:.2f} | {b[0]:.2f}, {b[1]:.2f} | {b[1] / a[1]:.2f} |")
            assert len(get(f"/api/v2/meta?arg={cid(0)}")) == 1
            print(f"| memory of the daemon afterwards, MiB: anonymous, in all | {memory(daemon)} | | |")
            receive(folder / "reader", settings, address)


if __name__ == "__main__":
    main()
