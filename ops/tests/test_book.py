"""The site that `make book` has built, in a browser, and the mistakes that its build must refuse."""

import functools
import os
import shutil
import subprocess
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from browser import BrowserCase
from cluster import OPS, TOOLS, Case
from playwright.sync_api import expect

ROOT = OPS.parent
TARGET = TOOLS.parent


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


class Site(BrowserCase):
    def test_a_reader_finds_pages_and_source(self):
        # The site lies below the server's root, as it does on most hosts.
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=TARGET)))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        site = f"http://127.0.0.1:{server.server_port}/book/"
        page, requests = self.open(site), []
        page.on("request", lambda request: requests.append(request.url))
        main = page.get_by_role("main")

        main.get_by_role("link", name="Overview").click()
        expect(main.get_by_role("img", name="The console")).not_to_have_js_property("naturalWidth", 0)
        main.get_by_role("link", name="Guide", exact=True).click()
        main.get_by_role("link", name="examples/wallets").click()
        expect(main).to_contain_text("pub(crate) struct Payout")

        page.wait_for_load_state()
        page.keyboard.press("/")
        page.get_by_role("searchbox").press_sequentially("CAP theorem")
        page.locator("#mdbook-searchresults a", has_text="Consistency and availability").click()
        expect(main.get_by_role("heading", name="Consistency and availability")).to_be_in_viewport()

        # A page that is opened in a narrow window hides its sidebar.
        page.set_viewport_size({"width": 360, "height": 600})
        page.goto(site + "sagas.html")
        expect(main.get_by_role("heading", name="Sagas", exact=True)).to_be_visible()
        self.look(page, "book")
        self.assertEqual([url for url in requests if not url.startswith(site)], [])


class Build(Case):
    def build(self, changes):
        """Builds a manual of one page, and returns the exit code and the output."""
        files = {
            "docs/SUMMARY.md": "[Start](README.md)",
            "docs/README.md": "# Manual\n[top](#manual), [source](../main.rs), `[code](no.rs)`\n",
            "main.rs": "fn main() {}",
        }
        for name in files | changes:
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            Path(name).write_text(files.get(name, "") + changes.get(name, ""))
        path = f"{TARGET}/tools/book/bin:{os.environ['PATH']}"
        result = subprocess.run([".ci/build-book", "."], env={"PATH": path}, capture_output=True, text=True, check=False)
        return result.returncode, result.stdout + result.stderr

    def test_mistakes_are_found(self):
        for folder in ".ci", ".config":
            shutil.copytree(ROOT / folder, folder)
        code, output = self.build({})
        self.assertEqual(code, 0, output)
        for name, text, reason in [
            ("docs/README.md", "[page](gone.md)", "links to gone.md"),
            ("docs/README.md", "[source](../gone.rs)", "links to ../gone.rs"),
            ("docs/README.md", "![image](gone.png)", "links to gone.png"),
            ("docs/README.md", "[anchor](#gone)", "README.html#gone"),
            ("docs/guide.md", "# Guide", "lacks docs/guide.md"),
        ]:
            with self.subTest(text):
                code, output = self.build({name: text})
                self.assertNotEqual(code, 0)
                self.assertIn(reason, output)
