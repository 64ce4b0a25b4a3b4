"""The man pages and the bash completions know every command and option of the programs.

Both are derived from the help text. This test fails if a change of its layout defeats that.
"""

import glob
import os
import re
import shutil

import pytest

from harness import AGENT, BIN, KHO, NODE, ROOT, path, run

KHO_COMPLETION = ("client/dist/kho.bash-completion", "_kho", KHO)
NODE_COMPLETION = ("node/dist/kho-node.bash-completion", "_kho_node", NODE)


def read(file):
    with open(file, encoding="utf-8") as opened:
        return opened.read()


def man_page(source, program):
    """Returns the page as roff, without the escapes for fonts and punctuation."""
    if not shutil.which("scdoc"):
        pytest.skip("scdoc is not installed")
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
        assert re.search(r"^%s( \S+)?$" % option, page, re.M), "%s has an entry for %s" % (what, option)
    missing = set(help_text.lower().replace(":", " ").split()) - set(
        page.lower().replace(":", " ").split()) - {"usage"}
    assert not missing, "%s has all words of the help, but lacks %s" % (what, missing)


def help_of(command):
    return run(KHO, "help", *command.split()).text.split("\n'kho help options' lists the global")[0]


@pytest.fixture(scope="module")
def commands():
    """The commands of kho come from the source, so that they do not depend on the help's layout."""
    commands = {words for file in glob.glob(ROOT + "/client/tools/cli/**/*.c", recursive=True)
                for words in re.findall(r'\.words = "([^"]+)"', read(file))}
    assert {"put", "node set-address"} <= commands, "the commands are found in the source: %s" % commands
    return commands


def test_page_of_kho_has_every_command_and_option(commands):
    page = man_page("client/dist/man/kho.1.scd", KHO)
    overview = help_of("commands") + help_of("options")
    check_page(page, overview, "kho(1)")
    sections = dict(re.findall(r"^\.SS kho ([a-z -]+)\n(.*?)(?=^\.S[SH] )", page, re.M | re.S))
    assert set(sections) == commands, "kho(1) has a section per command: %s" % (set(sections) ^ commands)
    for command in commands:
        check_page(sections[command], help_of(command), "the section on kho " + command)


@pytest.mark.slow
def test_bash_completes_every_command_and_option_of_kho(commands):
    overview = help_of("commands") + help_of("options")
    first_words = {command.split()[0] for command in commands}
    assert complete(*KHO_COMPLETION, "") == first_words | {"help", "version"}, "bash completes every command"
    for first in first_words - commands:
        assert (complete(*KHO_COMPLETION, first, "") == {command.split()[1] for command in commands
                                              if command.startswith(first + " ")}), \
            "bash completes every subcommand of " + first
    for command in commands:
        text = help_of(command)
        assert complete(*KHO_COMPLETION, *command.split(), "--") == options_in(text) | options_in(overview), \
            "bash completes every option of kho " + command


def test_page_and_completion_of_kho_agent_have_every_job_and_option():
    with open(ROOT + "/client/tools/agent/main.c", encoding="utf-8") as source:
        jobs = set(re.findall(r"&(\w+)_job\b", source.read()))
    page = man_page("client/dist/man/kho-agent.8.scd", AGENT)
    completion = ("client/dist/kho-agent.bash-completion", "_kho_agent", AGENT)
    assert complete(*completion, "") == jobs | {"help", "version"}, "bash completes every job"
    for job in jobs:
        text = run(AGENT, "help", job).text + run(AGENT, "help", "options").text
        assert max(map(len, text.splitlines())) <= 80, "the help fits in 80 columns: " + text
        check_page(page, text, "kho-agent(8)")
        assert complete(*completion, job, "--") == options_in(text), "bash completes the options of " + job


def test_page_and_completion_of_kho_s3_have_every_command_and_option():
    program = os.path.join(BIN, "kho-s3")
    page = man_page("client/dist/man/kho-s3.8.scd", program)
    completion = ("client/dist/kho-agent.bash-completion", "_kho_agent", program)
    assert complete(*completion, "") == {"serve", "add-key", "help", "version"}
    for command in "serve", "add-key":
        text = run(program, "help", command).text + run(program, "help", "options").text
        check_page(page, text, "kho-s3(8)")
        assert complete(*completion, command, "--") == options_in(text)


def test_page_of_kho_node_has_its_whole_help():
    text = run(NODE, "help").text
    check_page(man_page("node/dist/man/kho-node.8.scd", NODE), text[text.index("SYNOPSIS"):], "kho-node(8)")


def test_bash_completes_every_command_and_option_of_kho_node():
    text = run(NODE, "help").text
    commands = set(re.findall(r"^  kho-node ([a-z]+)", text[text.index("SYNOPSIS"):], re.M))
    assert {"init", "run"} <= commands, "the commands are found in the help: %s" % commands
    assert complete(*NODE_COMPLETION, "") == commands | {"version"}, \
        "bash completes every command of kho-node"
    offered = {command: complete(*NODE_COMPLETION, command, "--") for command in commands}
    assert set().union(*offered.values()) == options_in(text) and "--listen" not in offered["init"], \
        "bash completes the options of each command of kho-node: %s" % offered


def test_page_of_the_configuration_file_has_every_option_of_run():
    page = man_page("node/dist/man/kho-node.conf.5.scd", NODE)
    for option in complete(*NODE_COMPLETION, "run", "--") - {"--config", "--init"}:
        assert "\n%s = " % option[2:] in page, "kho-node.conf(5) describes " + option[2:]


def test_page_of_libkho_names_only_what_the_headers_declare():
    headers = "".join(read(file) for file in glob.glob(ROOT + "/include/kho/*.h"))
    for name in re.findall(r"\*(kho_\w+|KHO_\w+)\*", read(ROOT + "/client/dist/man/libkho.3.scd")):
        assert re.search(r"\b%s\b" % name, headers), "%s, which libkho(3) names, exists" % name
