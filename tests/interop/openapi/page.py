"""Uses /docs in Chromium:  page.py READ-TOKEN ADMIN-TOKEN"""

import json
import shutil
import sys
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

from playwright.sync_api import expect, sync_playwright

API = "http://127.0.0.1:5001"
READ, ADMIN = sys.argv[1:]
MARKUP = "<img src=x onerror=alert(1)>"
expect.set_options(timeout=30_000)


def opened(page, operation):
    row = page.locator(f"#{operation}")
    row.locator("summary").click()
    return row


def send(row, status):
    button = row.get_by_role("button", name="Send")
    button.click()
    expect(row.locator("output")).to_have_text(f"Status {status}")
    expect(button).to_be_enabled()
    return row.locator(".reply").text_content()


def use_docs(page):
    faults = []
    page.on("pageerror", faults.append)
    page.on("console", lambda line: "Content Security" in line.text and faults.append(line.text))
    page.on("request", lambda request: "127.0.0.1:5001/" in request.url or faults.append(request.url))
    page.goto(API.replace("//", f"//me:{READ}@") + "/docs")

    add = opened(page, "post_v0_add")
    add.locator(".body").set_input_files({"name": "ä b.html", "mimeType": "text/html", "buffer": MARKUP.encode()})
    assert "scope write" in send(add, 403)
    page.fill("#token", ADMIN)
    added = json.loads(send(add, 200))
    assert added["Name"] == "ä b.html", added
    cat = opened(page, "post_v0_cat")
    cat.locator("[data-query=arg]").fill(added["Hash"])
    assert send(cat, 200) == MARKUP

    assert json.loads(send(opened(page, "post_v2_cluster_init"), 200))["leader"]
    alerts = opened(page, "get_v2_cluster_alerts_events")
    alerts.get_by_role("button", name="Send").click()
    expect(alerts.locator(".reply")).to_contain_text("checked")
    alerts.get_by_role("button", name="Stop").click()
    expect(alerts.locator("output")).to_contain_text("stopped")

    page.fill("#search", "auth tokens")
    expect(page.locator("details:visible")).to_have_count(3)
    rows = page.eval_on_selector_all("details", "rows => rows.map(row => row.open = true).length")
    expect(page.locator("form")).to_have_count(rows)
    page.screenshot(path="docs.png")
    assert not faults, faults


def call_from_other_origins(page):
    server = ThreadingHTTPServer(("127.0.0.1", 3000), SimpleHTTPRequestHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    call = "([url, headers]) => fetch(url, {method: 'POST', headers}).then(reply => reply.status, () => 'blocked')"
    for origin, expected in [("http://localhost:3000", 200), ("http://127.0.0.1:3000", "blocked")]:
        page.goto(origin)
        assert page.evaluate(call, [f"{API}/api/v0/id", {"Authorization": f"Bearer {READ}"}]) == expected, origin


with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
    use_docs(browser.new_page())
    call_from_other_origins(browser.new_page())
