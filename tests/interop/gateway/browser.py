"""Chromium opens the site of gateway.sh: browser.py PORT CID KEY API_URL."""

import shutil
import sys

from playwright.sync_api import expect, sync_playwright

PORT, CID, KEY, API = sys.argv[1:]
ONLY_LOOPBACK = "MAP *localhost 127.0.0.1, MAP site.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
COLOUR_AFTER_SEEK = """async () => {
    const video = Object.assign(document.createElement("video"), { src: "/film.mp4", preload: "metadata" });
    const event = name => new Promise((resolve, reject) => {
        video.addEventListener(name, resolve);
        video.onerror = () => reject(video.error.message);
    });
    document.body.append(video);
    await event("loadedmetadata");
    video.currentTime = 110;
    while (await new Promise(resolve => video.requestVideoFrameCallback((_, frame) => resolve(frame.mediaTime < 109))));
    const canvas = new OffscreenCanvas(1, 1).getContext("2d");
    canvas.drawImage(video, 0, 0);
    return [...canvas.getImageData(0, 0, 1, 1).data];
}"""


def opens_on_separate_origins(page):
    for url, host in [
        (f"localhost:{PORT}/ipfs/{CID}", ".ipfs.localhost"),
        (f"localhost:{PORT}/ipns/{KEY}", ".ipns.localhost"),
        (f"localhost:{PORT}/ipns/site.test", "site-test.ipns.localhost"),
        (f"site.test:{PORT}/app/settings", "site.test"),
    ]:
        page.goto(f"http://{url}")
        expect(page.locator("h1")).to_have_text("Grüße")
        expect(page.locator("h1")).to_have_css("color", "rgb(1, 2, 3)")
        assert page.evaluate("location.hostname").endswith(host), page.url
        assert page.evaluate("localStorage.length") == 0, page.url
        page.evaluate("localStorage.visited = 1")


def seeks_in_a_video(page):
    ranges = []
    page.on("response", lambda response: ranges.append(response.headers.get("content-range", "bytes 0-")))
    page.goto(f"http://localhost:{PORT}/ipfs/{CID}")
    red, _, blue, _ = page.evaluate(COLOUR_AFTER_SEEK)
    assert blue > 200 and red < 50, (red, blue)
    assert any(int(text.split()[1].split("-")[0]) > 60_000_000 for text in ranges), ranges


def follows_a_listing(page):
    page.goto(f"http://localhost:{PORT}/ipfs/{CID}/data")
    page.get_by_role("link", name="<img src=x onerror=alert(1)> #ä?.txt").click()
    expect(page.locator("body")).to_have_text("plain text")


def reads_other_origins_but_not_the_api(page):
    page.goto(f"http://localhost:{PORT}/ipfs/{CID}")
    last_bytes = "url => fetch(url, { headers: { Range: 'bytes=-7' } }).then(response => response.text())"
    assert page.evaluate(last_bytes, f"http://127.0.0.1:{PORT}/ipfs/{CID}/data/numbers.csv") == "100000\n"
    page.goto(f"http://127.0.0.1:{PORT}/ipfs/{CID}/")
    post = "action => Object.assign(document.body.appendChild(document.createElement('form')), { action, method: 'POST' }).submit()"
    with page.expect_response(f"{API}/api/v0/id") as answer:
        page.evaluate(post, f"{API}/api/v0/id")
    assert answer.value.status == 403


with sync_playwright() as playwright:
    arguments = ["--no-proxy-server", f"--host-resolver-rules={ONLY_LOOPBACK}"]
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=arguments)
    for check in [opens_on_separate_origins, seeks_in_a_video, follows_a_listing, reads_other_origins_but_not_the_api]:
        with browser.new_page() as page:
            check(page)
        print("ok", check.__name__, flush=True)
