"""Generates the reference part of the site from the sources and the man pages.

Doxygen, pydoctor and javadoc write sites of their own. The output of `go doc` and mandoc becomes
Markdown, so those pages get the menu and the search of the guides. A failed generator fails the build.
"""

import os
import pathlib
import re
import shutil
import subprocess

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[2]
BINDINGS = ROOT / "client/bindings"


def run(*command, cwd=ROOT, **variables):
    result = subprocess.run(command, cwd=cwd, env=os.environ | variables, stdout=subprocess.PIPE, encoding="utf-8")
    if result.returncode != 0:
        raise SystemExit(f"{result.stdout}build-site: {command[0]} exited with code {result.returncode}")
    return result.stdout


def mark_comments(header):
    """Returns a header in which the plain comments are Doxygen's."""
    def mark(match):
        code, text = match[1], match[2].replace("--", r"\--")  # Doxygen would print a dash.
        if match.start() == 0:
            return f"/** @file\n * @brief {text.partition(': ')[2]}*/"
        return f"{code}/**{'<' if code.strip() else ''}{text}*/"

    header = re.sub(r"^/\* --- .*\n", "", header, flags=re.M)
    # A line above an indented one is a term with its definition, such as an option.
    header = re.sub(r"^ \* ([a-z].*\n \*  )", r" * @par \1", header, flags=re.M)
    # A number that ends a sentence at the start of a line would begin a list.
    header = re.sub(r"(?<=[^.:*])\n +\*( \d+\. )", r"\1", header)
    # Doxygen drops the comment of a struct that has no body.
    header = re.sub(r"(\*/\nstruct \w+);", r"\1 {};", header)
    # Functions that follow each other without a comment in between share the comment above them.
    header = re.sub(r"^(/\*(?:(?!\*/).)*\*/\n)((?:KHO_API[^;]*;\n)+)",
                    lambda match: match[2].replace("KHO_API", match[1] + "KHO_API"), header, flags=re.M | re.S)
    return re.sub(r"^([^\n]*?)/\*(.*?)\*/", mark, header, flags=re.M | re.S)


def write_c(out):
    headers = out / "kho"
    headers.mkdir()
    for header in ROOT.glob("include/kho/*.h"):
        (headers / header.name).write_text(mark_comments(header.read_text(encoding="utf-8")), encoding="utf-8")
    (headers / "main.dox").write_text("/** @mainpage\n@copydetails kho.h */\n", encoding="utf-8")
    run("doxygen", HERE / "Doxyfile", cwd=out)
    shutil.rmtree(headers)


def write_python(out):
    run(ROOT / "tests/lib/python", "-m", "pydoctor", "--quiet", "--project-name=kho", "--docformat=plaintext",
        "--disable-intersphinx-cache", "--make-html", "--html-output", out / "python", BINDINGS / "python/src/kho")


def write_java(out):
    run("javadoc", "-J-XX:TieredStopAtLevel=1", "-quiet", "-Xdoclint:none", "-encoding", "UTF-8", "-d", out / "java",
        "-cp", "/usr/share/java/jna.jar", "-sourcepath", BINDINGS / "java/src/main/java", "kho")


def go_page():
    """Returns the output of `go doc`, with a heading for each declaration."""
    text = run("go", "doc", "-all", cwd=BINDINGS / "go", CGO_ENABLED="1", GOTOOLCHAIN="local")
    opening, *parts = re.split(r"^(CONSTANTS|VARIABLES|FUNCTIONS|TYPES)\n", text, flags=re.M)
    page = "# Go package\n\n    " + re.sub(r"^# ", "## ", opening, flags=re.M)
    for title, part in zip(parts[::2], parts[1::2]):
        page += f"\n## {title.capitalize()}\n"
        for declaration in re.split(r"^(?=(?:const|var|func|type) )", part, flags=re.M)[1:]:
            if named := re.match(r"(func|type) (?:\((?:\w+ )?\*?(\w+).*?\) )?(\w+)", declaration):
                level = "####" if title == "TYPES" and named[1] == "func" else "###"
                page += f"\n{level} {'.'.join(filter(None, named.group(2, 3)))}\n"
            code, *comment = declaration.split("\n    ")  # Only the comment is indented with spaces.
            page += f"\n```go\n{code.strip()}\n```\n" + "\n".join(comment)
    return page


def man_page(path):
    """Returns a man page as HTML between Markdown headings."""
    def heading(match):
        title = " ".join(re.sub("<.*?>", "", match[2], flags=re.S).split())
        return f"\n\n#{'#' * int(match[1])} {title.capitalize() if title.isupper() else title}\n\n"

    html = run("mandoc", "-Thtml", "-Ofragment", path)
    html = html[html.index("<section"):html.rindex("</section>")]
    html = re.sub(r'</?section.*?>|<p class="Pp"></p>', "", html)
    html = re.sub(r"<pre>\s*(.*?)</pre>", r"<pre><code>\1</code></pre>", html, flags=re.S)
    html = re.sub(r"\n\s*\n", "\n", html)  # An empty line would end the HTML.
    return f"# {path.stem}({path.suffix[1:]})" + re.sub(r"<h([12]).*?>(.*?)</h\1>", heading, html, flags=re.S)


def write(build, out):
    """Fills the new directory `out`, and returns the names of its Markdown pages in the order of the menu."""
    out.mkdir()
    write_c(out)
    write_python(out)
    write_java(out)
    pages = {"index.md": (HERE / "reference.md").read_text(encoding="utf-8"), "go.md": go_page()}
    for component in "client", "node", "bench":
        for source in sorted(ROOT.glob(f"{component}/**/*.scd"), key=lambda path: path.name.split(".")):
            pages[source.stem + ".md"] = man_page(build / component / source.stem)
    for name, text in pages.items():
        (out / name).write_text(text, encoding="utf-8")
    return list(pages)
