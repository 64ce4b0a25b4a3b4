"""The man pages and the bash completions know every command and option of the programs.

Both are derived from the help text. This test fails if a change of its layout defeats that.
"""

import glob
import os
import re
import shutil

from harness import KHO, NODE, check, done, path, run, skip

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "..")
if not shutil.which("scdoc"):
    skip("scdoc is not installed")


def read(file):
    with open(file, encoding="utf-8") as opened:
        return opened.read()


def man_page(source, program):
    """Returns the page as roff, without the escapes for fonts and punctuation."""
    run(os.path.join(ROOT, "node/dist/man/generate"), os.path.join(ROOT, source), path("page"),
        program, within=120)
    return re.sub(r"\\f.|\\&", "", read(path("page"))).replace("\\-", "-").replace("\\e", "\\")


def complete(script, function, *words):
    """Returns what bash offers for the last word."""
    return set(run("bash", "-c", 'source "$1"; COMP_WORDS=("${@:3}"); COMP_CWORD=$(($# - 3)); "$2"; '
                   'echo "${COMPREPLY[@]}"', "bash", os.path.join(ROOT, script), function,
                   *words).text.split())


def options_in(text):
    return set(re.findall(r"^  (--[a-z0-9-]+)", text, re.M))


def check_page(page, help_text, what):
    """Checks that the page has an entry for each option, and has not lost a word."""
    for option in options_in(help_text):
        check(re.search(r"^%s( \S+)?$" % option, page, re.M), "%s has an entry for %s" % (what, option))
    missing = set(help_text.lower().replace(":", " ").split()) - set(
        page.lower().replace(":", " ").split()) - {"usage"}
    check(not missing, "%s has all words of the help, but lacks %s" % (what, missing))


# The commands of kho come from the source, so that this list does not depend on the help's layout.
commands = {words for file in glob.glob(ROOT + "/client/cli/**/*.c", recursive=True)
            for words in re.findall(r'\.words = "([^"]+)"', read(file))}
check({"put", "node set-address"} <= commands, "the commands are found in the source: %s" % commands)
kho = ("client/dist/kho.bash-completion", "_kho", KHO)
page = man_page("client/dist/man/kho.1.scd", KHO)
overview = run(KHO, "help").text
check_page(page, overview, "kho(1)")
sections = dict(re.findall(r"^\.SS kho ([a-z -]+)\n(.*?)(?=^\.S[SH] )", page, re.M | re.S))
check(set(sections) == commands, "kho(1) has a section per command: %s" % (set(sections) ^ commands))
first_words = {command.split()[0] for command in commands}
check(complete(*kho, "") == first_words | {"help", "version"}, "bash completes every command")
for first in first_words - commands:
    check(complete(*kho, first, "") == {command.split()[1] for command in commands
                                        if command.startswith(first + " ")},
          "bash completes every subcommand of " + first)
for command in commands:
    text = run(KHO, "help", *command.split()).text.split("\n'kho help' lists the global")[0]
    check_page(sections[command], text, "the section on kho " + command)
    check(complete(*kho, *command.split(), "--") == options_in(text) | options_in(overview),
          "bash completes every option of kho " + command)

node = ("node/dist/kho-node.bash-completion", "_kho_node", NODE)
text = run(NODE, "help").text
check_page(man_page("node/dist/man/kho-node.8.scd", NODE), text[text.index("SYNOPSIS"):], "kho-node(8)")
commands = set(re.findall(r"^  kho-node ([a-z]+)", text[text.index("SYNOPSIS"):], re.M))
check({"init", "run"} <= commands, "the commands are found in the help: %s" % commands)
check(complete(*node, "") == commands | {"version"}, "bash completes every command of kho-node")
offered = {command: complete(*node, command, "--") for command in commands}
check(set().union(*offered.values()) == options_in(text) and "--listen" not in offered["init"],
      "bash completes the options of each command of kho-node: %s" % offered)
page = man_page("node/dist/man/kho-node.conf.5.scd", NODE)
for option in offered["run"] - {"--config", "--init"}:
    check("\n%s = " % option[2:] in page, "kho-node.conf(5) describes " + option[2:])

headers = "".join(read(file) for file in glob.glob(ROOT + "/include/kho/*.h"))
for name in re.findall(r"\*(kho_\w+|KHO_\w+)\*", read(ROOT + "/client/dist/man/libkho.3.scd")):
    check(re.search(r"\b%s\b" % name, headers), "%s, which libkho(3) names, exists" % name)
done()
