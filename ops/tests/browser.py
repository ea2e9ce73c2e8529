"""Pages in a headless Chromium. With `SCREENSHOTS=DIR`, the tests save pictures of them."""

import os
import shutil

from cluster import Case
from playwright.sync_api import expect, sync_playwright

expect.set_options(timeout=30_000)


class BrowserCase(Case):
    context = None

    def open(self, url):
        """The test fails if a script of the page throws, or breaks its content security policy."""
        if not self.context:
            chromium = self.enterContext(sync_playwright()).chromium
            browser = chromium.launch(executable_path=shutil.which("chromium"), args=["--host-resolver-rules=MAP *.test 127.0.0.1"])
            self.context = browser.new_context(ignore_https_errors=True)
        page, errors = self.context.new_page(), []
        page.on("pageerror", lambda it: errors.append(it.stack))
        page.on("console", lambda it: "Content Security Policy" in it.text and errors.append(it.text))
        self.addCleanup(self.assertEqual, errors, [])
        page.goto(url)
        return page

    def look(self, page, name):
        """Checks that a view fits a narrow and a wide screen."""
        for width, scheme in (360, "light"), (1200, "dark"), (1200, "light"):
            page.set_viewport_size({"width": width, "height": 600})
            page.emulate_media(color_scheme=scheme)
            if directory := os.environ["SCREENSHOTS"]:
                page.screenshot(path=f"{directory}/{name}-{width}-{scheme}.png", full_page=True, caret="initial")
            self.assertEqual(page.evaluate("document.documentElement.scrollWidth"), width, name)
