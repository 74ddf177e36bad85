"""The hooks of MkDocs. They put README.md into the site, with every file that links lead to from there."""

import logging
import os
import pathlib
import re
import subprocess
import tempfile

from dialect import LINK, Translator
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File

HEADERS = "client/cpp/include/kvd"
REFERENCE = "reference"
DOXYGEN_STYLE = pathlib.Path("/usr/share/doxygen-awesome-css/doxygen-awesome.css")

log = logging.getLogger("mkdocs.kvd")  # A warning fails the build.


def root_of(config):
    return pathlib.Path(config.config_file_path).parent


def place_of(root, path):
    """Where the site has a file or a folder of the repository. Both paths are relative to the top."""
    if path == HEADERS:
        return f"{REFERENCE}/index.html"
    if (root / path / "README.md").exists():
        return f"{path}/README.md"
    # A browser shows a text file, but downloads a source file. MkDocs leaves out names that begin with a dot.
    return path if path.endswith((".md", ".png", ".svg")) else f"{path.lstrip('.')}.txt"


def on_config(config):
    """Each heading of the index is a section of the navigation. The first link of each list item is a page."""
    root = root_of(config)
    config.nav = [{"Home": "README.md"}]
    for section in (root / "docs/README.md").read_text("utf-8").split("\n## ")[1:]:
        links = re.findall(f"^- {LINK.pattern}", section, re.M)
        pages = [{title: place_of(root, os.path.normpath(f"docs/{target}"))} for title, target in links]
        config.nav.append({section.splitlines()[0]: pages})
    config.nav.append({"All pages": "docs/README.md"})


def reference(root):
    """Yields the place and the content of each file that Doxygen makes of the public headers."""
    with tempfile.TemporaryDirectory() as folder:
        settings = f'@INCLUDE = packaging/site/Doxyfile\nHTML_OUTPUT = "{folder}"\n'
        if DOXYGEN_STYLE.exists():
            settings += f"HTML_EXTRA_STYLESHEET = {DOXYGEN_STYLE}\n"
        if subprocess.run(["doxygen", "-"], input=settings, text=True, cwd=root).returncode != 0:
            raise PluginError(f"Doxygen has found mistakes in {HEADERS}; its messages are above")
        for file in pathlib.Path(folder).rglob("*.*"):
            yield f"{REFERENCE}/{file.relative_to(folder)}", file.read_bytes()


def translate(root, page, linked):
    """Returns the page for MkDocs, and appends the files that it links to `linked`."""
    folder = (root / page).parent

    def retarget(target):
        path = os.path.relpath(folder / target, root)
        if path.startswith("..") or not (root / path).exists():
            log.warning(f"{page} links to {target}, which is not in the repository")
            return target
        linked.append(path)
        return os.path.relpath(root / place_of(root, path), folder)

    return Translator(root / page, retarget).page()


def on_files(files, config):
    root = root_of(config)
    contents, pending = {}, ["README.md", config.theme["logo"]]
    for path in pending:
        place = place_of(root, path)
        if place in contents:
            continue
        if path == HEADERS:
            contents.update(reference(root))
        elif place.endswith(".md"):
            contents[place] = translate(root, place, pending)
        elif (root / path).is_dir():
            contents[place] = "\n".join([f"The folder {path} has these files:", *sorted(os.listdir(root / path))])
        else:
            contents[place] = (root / path).read_bytes()
    for place, content in contents.items():
        files.append(File.generated(config, place, content=content))


def on_page_markdown(markdown, page, config, files):
    # Most readers use kvd, so the search ranks the pages about its code and its history lower.
    if not page.file.src_uri.startswith("docs/"):
        page.meta["search"] = {"boost": 0.3}


def on_post_build(config: MkDocsConfig) -> None:
    """Corrects lunr, the theme's search engine (https://github.com/olivernn/lunr.js/issues/503).

    It identifies a node of its word graph by the labels and IDs of the edges, without separators. So it confuses nodes
    whose labels are digits, and then finds nothing for any prefix of the affected words.
    """
    (worker,) = pathlib.Path(config.site_dir).glob("assets/javascripts/workers/search.*.js")
    script, count = re.subn(r"\b(\w)=\1\+\w\+\w\.id\b", r'\g<0>+","', worker.read_text("utf-8"))
    if count != 1:
        raise PluginError(f"lunr has changed in {worker.name}; update or delete on_post_build in {__file__}")
    worker.write_text(script, "utf-8")
