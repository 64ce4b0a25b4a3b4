"""A fallible admin, who spells each key, time and file in a random equivalent way, and makes slips.

An equivalent spelling must have the same effect as the plain one. A slip is a wrong command line that the
admin tries first. It must be refused, and change nothing, unless it can only mean one thing.

Each admin has only some of the habits, so that a bug in one reader does not hide all others. Without a seed,
the admin has none.
"""

import datetime
import gzip
import random
import time
from dataclasses import dataclass, field, replace

from cluster import REAL
from harness import path
from model import HEADER
from state import GROUPS, PARTIAL

HABITS = "escapes", "lists", "zones", "dirty files", "redundancy", "swaps", "repetitions", "typos", "omissions"
ZONE_MINUTES = 0, 7 * 60, 5 * 60 + 45, -12 * 60, 14 * 60  # At every hour, two of these have different dates.
CONFLICTING = {"--at": "2020-02-02", "--since": "2020-02-02", "--until": "2020-02-02", "--point": "99", "--as": "other",
               "--purpose": "other", "--service": "other", "--quota": "7G", "--retention": "7y", "--receipt": "other"}

# What a slip must have done if it succeeds.
MUST_FAIL, DOES_NOTHING, DOES_THE_SAME = "must fail", "does nothing", "does the same"


class Name(str):
    """An argument that names an existing collection."""


@dataclass
class Command:
    verb: str
    arguments: list = field(default_factory=list)
    options: list = field(default_factory=list)  # each is a name, or a (name, value)
    stdin: bytes = b""
    successes: tuple = (0, PARTIAL)  # Any other exit code is a refusal.
    site: object = None  # For a slip, these two can replace the cluster and the party.
    party: str = None
    slips: list = field(default_factory=list)  # of (habit, Command, effect), besides those that suit every command

    def has(self, name):
        return any(option == name or option[0] == name for option in self.options)

    def plus(self, *options):
        return replace(self, options=[*self.options, *options])

    def minus(self, name):
        return replace(self, options=[option for option in self.options if name not in (option, option[0])])


class Admin:
    def __init__(self, seed):
        self.seed, self.random, self.file_count = seed, random.Random("admin %s" % seed), 0
        self.habits = [habit for habit in HABITS if seed is not None and self.random.random() < 0.6]
        self.zone = self.random.choice(ZONE_MINUTES) if "zones" in self.habits else 0  # that of the machine

    def begin_step(self, number):
        """Makes the choices in a step independent of those before it."""
        self.random.seed("admin %s in step %d" % (self.seed, number))

    def does(self, habit, chance=0.5):
        return habit in self.habits and self.random.random() < chance

    def environment(self):
        return {"TZ": "<ANY>%s%d:%02d" % ("-" if self.zone > 0 else "+", *divmod(abs(self.zone), 60))}

    def write_file(self, suffix, content):
        self.file_count += 1
        name = "file-%d%s" % (self.file_count, suffix)
        with open(path(name), "wb") as file:
            file.write(content)
        return name

    def words(self, command):
        """Returns the command line, with its options in any order and form."""
        options = [[option] if isinstance(option, str) else list(option) for option in command.options]
        if not self.does("redundancy"):
            return [*command.verb.split(), *command.arguments, *sum(options, [])]

        options += self.random.sample(options, min(1, len(options)))
        options = [["=".join(option)] if self.random.random() < 0.3 else option for option in options]
        self.random.shuffle(options)
        cut = self.random.randint(0, len(options))

        # A wrapper's default comes first, and the real address overrides it.
        return ["--cluster", "127.0.0.1:1", *command.verb.split(), *sum(options[:cut], []), *command.arguments,
                *sum(options[cut:], [])]

    # --- Times ------------------------------------------------------------------------------------

    def time(self, ms):
        zone = self.random.choice(ZONE_MINUTES) if "zones" in self.habits else 0
        offset = datetime.timezone(datetime.timedelta(minutes=zone))
        moment = datetime.datetime.fromtimestamp(ms // 1000, offset)
        date, clock = moment.strftime("%Y-%m-%d"), moment.strftime("%H:%M:%S") + ".%03d" % (ms % 1000)
        if "zones" not in self.habits:
            return "%sT%sZ" % (date, clock)

        numeric = moment.strftime("%z")
        zones = [numeric, numeric[:3] + ":" + numeric[3:], *[numeric[:3]] * (zone % 60 == 0), *("Z", "UTC") * (zone == 0)]
        suffix = "" if zone == self.zone and self.does("zones") else self.random.choice(("", " ")) + self.random.choice(zones)

        # The date may be left out only if it is still today when the command runs.
        is_today = datetime.datetime.fromtimestamp(time.time() + 900, offset).date() == moment.date()
        prefix = self.random.choice((date + " ", date + "T", *[""] * 2 * is_today))

        # Without a date or a space, a negative zone would look like the end of a range.
        return prefix + clock + (" " if not prefix and suffix.startswith("-") else "") + suffix

    # --- Keys -------------------------------------------------------------------------------------

    def _escape(self, key):
        """With --escaped, a UUID would be its 16 bytes, so the first byte is always escaped."""
        return "".join("%%%02X" % byte if at == 0 or byte in b"% " or byte > 126 or self.random.random() < 0.1 else chr(byte)
                       for at, byte in enumerate(key.encode()))

    def _text(self, lines):
        """Returns the lines as some editor or spreadsheet would save them."""
        end = self.random.choice(("\n", "\r\n", "\r\n"))
        return (self.random.choice(("", "\ufeff")) + end.join(lines) + end * self.random.randrange(3)).encode()

    def with_keys(self, command, subjects, takes_list=False):
        """Returns the command with the keys or groups that `subjects` has."""
        if subjects == "all":
            return command
        keys = [REAL[subject] for subject in subjects.split(",")]
        command = command.plus("--group") if subjects.split(",")[0] in GROUPS else command

        if self.does("escapes", 0.4):
            command, keys = command.plus("--escaped"), [self._escape(key) for key in keys]
        elif self.does("escapes", 0.3) or any(" " in key for key in keys):  # Such a key looks like several columns.
            command = command.plus("--literal")

        # A list refuses a key with a space, unless that is escaped.
        if not (takes_list and self.does("lists", 0.6)) or any(" " in key for key in keys):
            return replace(command, arguments=[*command.arguments, *keys])
        return self._with_list(command, keys)

    def _with_list(self, command, keys):
        def listing(*contents):
            return command.plus(*(("--keys-from", self.write_file(".txt", content)) for content in contents))

        # A command may refuse these lists, but it must not miss a key of theirs.
        slips = [("typos", listing(self._text([form % key for key in keys])), DOES_THE_SAME)
                 for form in ('"%s"', "%s ", "%s\tAn", "%s,An", "%s An") if not command.has("--escaped")]
        slips.append(("typos", listing("\n".join(keys).encode("utf-16")), DOES_THE_SAME))
        if len(keys) > 1:
            slips += [("repetitions", listing(*((key + "\n").encode() for key in keys)), DOES_THE_SAME)] * 8

        # The keys may be divided between the list and the arguments.
        count = self.random.randint(1, len(keys))
        listed, content = replace(command, arguments=[*command.arguments, *keys[count:]]), self._text(keys[:count])
        if self.does("lists", 0.3):
            listed = replace(listed.plus(("--keys-from", "-")), stdin=content)
        else:
            listed = listed.plus(("--keys-from", self.write_file(".txt", content)))
        return replace(listed, slips=[*command.slips, *slips])

    # --- Files to import --------------------------------------------------------------------------

    def with_rows(self, command, keys, value):
        """Returns the command with a CSV file that has one value for all keys, and whether that has stray quotes."""
        rows = [[REAL[key], value, "note"] for key in keys]
        has_stray_quotes = self.does("dirty files", 0.3)
        if has_stray_quotes:
            rows[0][2], rows[-1][2] = '"Sao Mai', 'a pipe of 5"'
        elif self.does("dirty files", 0.3):
            rows = [['"%s"' % text for text in row] for row in rows]

        if self.does("dirty files", 0.4):
            del rows[1][2]
            command = command.plus("--accept-ragged")
        if self.does("dirty files", 0.3):
            rows.insert(self.random.randrange(len(rows)), [rows[-1][0], "outdated", "note"])
            command = command.plus("--accept-duplicates")

        lines = [HEADER, *map(",".join, rows)]
        content = self._text(lines) if "dirty files" in self.habits else "\n".join([*lines, ""]).encode()
        if self.does("dirty files", 0.2):
            content = content.decode("utf-8-sig").encode("utf-16")
        is_packed = self.does("dirty files", 0.2)
        if is_packed:
            content = gzip.compress(content)

        command = command.plus("--header", ("--key", "id"))
        if self.does("dirty files", 0.4) and not is_packed:
            command = replace(command.plus(("--format", "csv")), arguments=[*command.arguments, "-"], stdin=content)
        else:
            command = replace(command, arguments=[*command.arguments, self.write_file(".csv", content)])
        return command, has_stray_quotes

    # --- Slips ------------------------------------------------------------------------------------

    def slip(self, command):
        """Returns a wrong form of the command and its permitted effect, or None."""
        slips = [*command.slips, *self._argument_slips(command), *self._option_slips(command)]
        slips = [slip[1:] for slip in slips if slip[0] in self.habits]
        return self.random.choice(slips) if slips and self.random.random() < 0.5 else None

    def _mistype(self, word):
        at = self.random.randrange(2, len(word))
        return word[:at] + "q" + word[at:]

    def _argument_slips(self, command):
        def instead(*arguments):
            return replace(command, arguments=list(arguments))

        # A drop of a missing collection and the repetition of a rename ask for a state that already holds.
        arguments = command.arguments
        effect = DOES_NOTHING if command.verb in ("collection drop", "collection rename") else MUST_FAIL
        if len(arguments) > 1 and not (command.verb == "collection rename" and command.has("--take-over")):
            yield "swaps", instead(arguments[1], arguments[0], *arguments[2:]), effect

        # A backup saves what it can even if a name is wrong, and a further argument beside a list is a further key.
        # One behind the key of a get is the output file.
        if arguments and command.verb not in ("backup create", "get") and not command.has("--keys-from"):
            yield "repetitions", instead(*arguments, arguments[-1]), DOES_THE_SAME
        for at, argument in enumerate(arguments):
            if isinstance(argument, Name):
                yield "typos", instead(*arguments[:at], self._mistype(argument), *arguments[at + 1:]), effect

    def _option_slips(self, command):
        for option in command.options:
            name, *value = (option,) if isinstance(option, str) else option
            others = command.minus(name)
            yield "typos", others.plus((self._mistype(name), *value)), MUST_FAIL
            if value:
                yield "omissions", others.plus((name, "")), MUST_FAIL  # an unset variable in a script
            if name in CONFLICTING:
                yield "repetitions", others.plus((name, CONFLICTING[name]), option), MUST_FAIL
            if name in ("--at", "--since"):
                yield "typos", others.plus((name, value[0].replace(":", ":7", 1))), MUST_FAIL

        # A mirror and an import do a part of their work without these options, and a restore by time takes a point.
        if command.verb not in ("mirror sync", "import", "undo") and not command.has("--at"):
            for name in "--yes", "--take-over":
                if command.has(name):
                    yield "omissions", command.minus(name), DOES_THE_SAME
