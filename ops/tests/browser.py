"""Pages in a headless Chromium. With `SCREENSHOTS=DIR`, the tests save pictures of them."""

import os
import shutil

from cluster import Case
from playwright.sync_api import expect, sync_playwright

expect.set_options(timeout=30_000)


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def follow(page, *names):
    for name in names:
        page.get_by_role("link", name=name, exact=True).first.click()


def confirm(page, name, reason=None, result=None):
    button(page, name).first.click()
    dialog = page.get_by_role("dialog")
    if reason:
        dialog.get_by_role("textbox").fill(reason)
    button(dialog, name).click()
    if result:
        expect(dialog.get_by_role("status")).to_contain_text(result)
        button(dialog, "Close").click()
    expect(dialog).to_have_count(0)


def call(page, name, /, **arguments):
    """Returns the element with the reply."""
    form = page.get_by_role("form", name=name, exact=True)
    for label, value in arguments.items():
        form.get_by_label(label, exact=True).fill(str(value))
    form.get_by_role("button").last.click()
    return form.locator("output").last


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
            # A scrollbar may take a part of the window.
            overflow = page.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth")
            self.assertEqual(overflow, 0, name)
