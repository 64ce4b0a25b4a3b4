"""Lets MkDocs build the guides from their places in the source tree, and checks their links.

The guides are written for GitHub. MkDocs's own parser treats lists and anchors differently, so a
CommonMark parser renders the pages. Each fault is logged as a warning, which fails a strict build.
"""

import functools
import logging
import os
import pathlib
import re
import shutil
import tempfile
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from mkdocs.structure.files import File
from mkdocs.structure.toc import get_toc

import reference

ROOT = pathlib.Path(__file__).resolve().parents[3]
INDEX = "GUIDES.md"
GUIDES = ("*.md", "bench/*.md", "client/doc/*.md", "client/bindings/**/README.md", "node/doc/*.md", "tests/**/README.md")
# Other files get the suffix .txt, so that browsers show them.
DISPLAYED = (".md", ".html", ".json", ".png", ".svg")
# The README says what kho is before its first section, and within the words that fit on a screen.
OPENING_TERMS = ("storage node", "high-throughput", "io_uring", "append-only segments", "XXH3", "LZ4", "libuv", "replicates",
                 "CASPaxos", "bench/quickstart", "tests/run")
OPENING_WORDS = 300
PARSER = MarkdownIt("commonmark").enable("table")
GENERATED = tempfile.TemporaryDirectory(prefix="kho-site-")
log = logging.getLogger("mkdocs.kho")


def source(path):
    """Returns the file behind a path of the site."""
    return pathlib.Path(GENERATED.name if path.startswith("reference/") else ROOT, path)


@functools.cache
def parse(page):
    return PARSER.parse(source(page).read_text(encoding="utf-8"))


@functools.cache
def headings(page):
    """Returns the opening token and the text of each heading, by the anchor that GitHub gives it."""
    found, tokens = {}, parse(page)
    for opening, inline in zip(tokens, tokens[1:]):
        if opening.type == "heading_open":
            text = "".join(child.content for child in inline.children)
            anchor = stem = re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-")
            repeats = 0
            while anchor in found:
                repeats += 1
                anchor = f"{stem}-{repeats}"
            found[anchor] = opening, text
    return found


@functools.cache
def links(page):
    """Returns (token, attribute, target, anchor) for each link or image that names no other site.
    The target is a path from the root of the source tree."""
    found = []
    for token in (child for block in parse(page) for child in block.children or ()):
        attribute = {"link_open": "href", "image": "src"}.get(token.type)
        if attribute and not (url := urlsplit(token.attrs[attribute])).scheme:
            target = os.path.join(os.path.dirname(page), unquote(url.path)) if url.path else page
            found.append((token, attribute, os.path.normpath(target), unquote(url.fragment)))
    return found


def exists(target):
    return not target.startswith(("/", "../")) and source(target).is_file()


def add_index_to_menu(menu):
    """Adds a part for each second-level heading of the index, and in it a section for each third-level one.
    A page goes into the first section that links to it. Returns all pages of the menu."""
    pages = {page for entry in menu for page in entry.values()}
    targets = {id(token): target for token, _, target, _ in links(INDEX) if target.endswith(".md") and exists(target)}
    tokens, part, section = parse(INDEX), None, None
    for opening, inline in zip(tokens, tokens[1:]):
        if opening.type == "heading_open" and opening.tag == "h2":
            part, section = [], None
            menu.append({inline.content: part})
        elif opening.type == "heading_open" and opening.tag == "h3":
            section = []
            part.append({inline.content: section})
        elif section is not None:
            for child in inline.children or ():
                if (page := targets.get(id(child))) and page not in pages:
                    section.append(page)
                    pages.add(page)
    return pages


def check_opening():
    """Warns of each term that the README's first screen has lost."""
    text = source("README.md").read_text(encoding="utf-8").partition("\n## ")[0]
    opening = " ".join(text.split()[:OPENING_WORDS])
    for term in OPENING_TERMS:
        if term not in opening:
            log.warning(f"README.md does not mention '{term}' in its first {OPENING_WORDS} words, before its first section; "
                        "the opening must say what the node and the library are")


def on_files(files, config):
    """Adds the pages, and the files that they link to."""
    check_opening()
    pages = add_index_to_menu(config["nav"])
    generated = [f"reference/{name}" for name in reference.write(pathlib.Path(os.environ["KHO_BUILD"]), source("reference/"))]
    config["nav"][-1]["Reference"].insert(0, {"Libraries and commands": generated})
    pages.update(generated)
    guides = {str(path.relative_to(ROOT)) for pattern in GUIDES for path in ROOT.glob(pattern)}
    for page in sorted(guides - pages):
        log.warning(f"{page} is not in the menu; link to it from {INDEX}")
    linked = {target for page in pages for _, _, target, _ in links(page) if exists(target)}
    for path in sorted(pages | linked):
        name = path if path.endswith(DISPLAYED) else path + ".txt"
        file = File(name, str(ROOT), config["site_dir"], use_directory_urls=False)
        file.src_uri, file.abs_src_path = path, str(source(path))
        files.append(file)
    return files


def on_page_markdown(markdown, page, **_):
    """Sets the title, and leaves nothing for MkDocs's own parser."""
    page.title = page.title.replace("`", "")
    return ""


def on_page_content(html, page, files, **_):
    """Checks and renders a page."""
    path = page.file.src_uri
    for token, attribute, target, anchor in links(path):
        file = files.get_file_from_path(target)
        if file is None:
            log.warning(f"{path} links to {target}, which is not a file of the source tree")
        elif anchor and not (target.endswith(".md") and anchor in headings(target)):
            log.warning(f"{path} links to {target}#{anchor}, but there is no such heading")
        else:
            token.attrs[attribute] = file.url_relative_to(page.file) + ("#" + anchor if anchor else "")

    contents = []
    for anchor, (token, text) in headings(path).items():
        token.attrs["id"] = anchor
        level, siblings = int(token.tag[1]), contents
        while siblings and siblings[-1]["level"] < level:
            siblings = siblings[-1]["children"]
        siblings.append({"level": level, "id": anchor, "name": text, "children": []})
    page.toc = get_toc(contents)
    return PARSER.renderer.render(parse(path), PARSER.options, {})


def on_post_build(config):
    """Adds the sites that the languages' generators have written."""
    shutil.copytree(source("reference/"), pathlib.Path(config["site_dir"], "reference"), dirs_exist_ok=True,
                    ignore_dangling_symlinks=True)
