"""Builds the site of `./dev docs`, and uses it in a browser."""

import functools
import http.server
import random
import re
import shutil
import subprocess
import threading

import pytest

from kvdtest.cluster import await_condition
from kvdtest.environment import ROOT

MKDOCS = ROOT / "build/tools/mkdocs/bin/mkdocs"
pytestmark = [
    pytest.mark.needs("doxygen"),
    pytest.mark.skipif(not MKDOCS.exists(), reason="MkDocs is missing; ./dev docs installs it"),
]

# What people search for, and the page that must be among the first three results.
SEARCHES = {
    "failover": "operate/high-availability",
    "backup": "operate/backup",
    "restore": "operate/backup",
    "authentication": "operate/security",
    "TLS": "operate/security",
    "upgrade": "operate/upgrade",
    "compare-and-swap": "develop/concepts",
    "database space exceeded": "operate/troubleshooting",
}


def build(root, site):
    return subprocess.run([MKDOCS, "build", "--site-dir", site], cwd=root, capture_output=True, text=True)


def test_each_kind_of_broken_link_fails_the_build(folder):
    for name in "client", "packaging", "server":
        (folder / name).symlink_to(ROOT / name)
    shutil.copy(ROOT / "mkdocs.yml", folder)
    (folder / "docs").mkdir()
    (folder / "docs/README.md").write_text("# Index\n")
    (folder / "README.md").write_text(
        '[a](lost.md) [b](./docs/README.md#lost) [c](lost.cc) <img src="lost.png"> `[d](code.md)`'
    )
    done = build(folder, folder / "site")
    assert done.returncode != 0
    warnings = "".join(re.findall("WARNING.*", done.stderr))
    assert set(re.findall(r"#lost|(?:lost|code)\.\w+", warnings)) == {"lost.md", "#lost", "lost.cc", "lost.png"}


@pytest.mark.needs("chromium", "chromedriver")
def test_tabs_search_and_reference_need_no_other_host(folder, stack):
    pytest.importorskip("selenium")
    from kvdtest.browser import Browser

    done = build(ROOT, folder / "site")
    assert done.returncode == 0, done.stderr
    remote = re.compile(r"""(?:\bsrc=|<link [^>]*href=|url\(|@import )["']?(?:https?:)?//""")
    assert [file for file in (*folder.rglob("*.html"), *folder.rglob("*.css")) if remote.search(file.read_text())] == []

    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler))
    threading.Thread(target=server.serve_forever).start()
    stack.callback(server.shutdown)
    browser = stack.enter_context(Browser())
    site = f"http://127.0.0.1:{server.server_port}/site"

    def await_text(selector, text):
        script = "return [...document.querySelectorAll(arguments[0])].map(each => each.innerText).join()"
        await_condition(f"{text!r} in {selector}", lambda: text in browser.execute_script(script, selector))

    browser.get(f"{site}/docs/develop/recipes.html")
    await_text("article", "import kvd")
    browser.find_element("xpath", "//label[.='Go']").click()
    await_text("article", "package main")

    browser.get(f"{site}/docs/operate/upgrade.html?q=Consul")
    await_text("ol li pre", "apt install")  # The command of a numbered step.
    await_text(".md-search-result", "use Consul instead")
    for word in "Quickstart", "GitOps", "mTLS", "LoadBalancer":
        browser.get(f"{site}/docs/operate/upgrade.html?q={word.lower()}")
        await_text(".md-search-result :is(h1, h2)", word)

    for query, page in SEARCHES.items():
        browser.get(f"{site}/index.html?q={query}")
        script = "return [...document.querySelectorAll('.md-search-result__item > a:first-child')].map(a => a.href)"
        await_text(".md-search-result__meta", "matching document")
        first = browser.execute_script(script)[:3]
        assert any(f"/docs/{page}.html" in link for link in first), f"{query}: {first}"

    # Unless the hooks correct it, the search engine loses some of these words and invents others.
    words = sorted(map(str, random.Random(1).sample(range(10**6), 20_000)))
    (worker,) = folder.glob("site/assets/javascripts/workers/search.*.js")
    script = f"{worker.read_text()}\nreturn self.lunr.TokenSet.fromArray(arguments[0]).toArray()"
    assert set(browser.execute_script(script, words)) ^ set(words) == set()

    browser.get(f"{site}/reference/index.html")
    browser.find_element("link text", "kvd::Lock").click()
    await_text("body", "fencing_token")
    # This browser resolves no name, so a request to another host would be in its log.
    assert [entry for entry in browser.get_log("browser") if "favicon.ico" not in entry["message"]] == []
