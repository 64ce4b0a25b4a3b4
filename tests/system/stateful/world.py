"""Takes the model's steps on real secured clusters, and compares those with the model after each step.

Admins and jobs use the command line, as the runbook does. Services use the Python binding, and keep
their connections open until their cluster is lost.
"""

import re
import time
from copy import deepcopy
from dataclasses import replace

import raw_objects
from admin import MUST_FAIL, Command, Name
from cluster import REAL, UPLOAD_KEYS, Cluster, parse_row, put
from comparison import NUMBERS, compare, compare_points, last_points, read, same, values
from copies import forge_entry
from harness import check, say
from model import HEADER, Model
from properties import Oracle, Seen
from recovery import is_time
from runner import Runner
from state import (ADMIN, FAILED, FIRST_KEYS, GRANTS, GROUPS, JOBS, NO_COLLECTION, NOT_FOUND, OBJECTS, PARTIAL,
                   SHORT_RETENTION, USAGE, Collection, covers, has_objects, original, reaches)

UNTIL = "2090-01-01"
SUCCESSES = "OK", 0, NOT_FOUND, PARTIAL  # the outcomes of a step that may have changed something
# These concern the spare site too.
SPARE_KINDS = "mirror", "promote", "write_copy", "restore_in_spare", "expire", "sweep", "stop", "start"
RESTORING_KINDS = "restore", "take_over", "copy", "distrust", "restore_cluster"  # These create collections from points.
REWRITING_KINDS = "restore_keys", "undo", "replace", "import_file"  # These store old values as new records.
# The model does not predict these gaps of a restore or a promotion, but each must cause the exit code 8.
GAPS = re.compile(r"undated key|are not restored, unless|still has \d+ of the erased|"
                  r"options do not apply|not copied completely|has had no backup since|no point of \S+ has the deletions|"
                  r"does not get the saved grant|that this cluster lacks|that this cluster still applies")
FORGERY_GAP = re.compile(r"the ledger (keeps \d+|has kept live) record")  # The same holds for this, after a forgery.


class Refusal(Exception):
    """A command has refused a request that the model calls ambiguous."""


def purpose(service):
    return service if service in JOBS else "work"


class World:
    """Has one method per kind of step, which returns the outcome. A method sees the model as it was
    before the step, and uses it only to choose the names and options that an admin would choose."""

    def __init__(self, clusters, authority, admin, size):
        self.clusters, self.authority, self.admin, self.size = clusters, authority, admin, size
        self.model = Model()
        self.key = "--key-file", authority.key_file
        self.runner, self.may_refuse = Runner(admin), False  # The latter is for the current step.
        self.oracle, self.points = Oracle(), {}  # The latter has the records of each (name, number).
        self.times_ms = {}  # for the numbers of steps, a time just before them
        self.restarts, self.settled_at = 0, 0  # a count of steps, and when no version is ahead any more
        self.main, self.spare = Cluster(clusters, authority, "first-", size), None
        self.backup_owner = None  # the cluster that has written the latest backup

        grant = "grant = %s purpose=%s rights=%s until=" + UNTIL + "\n"
        policy = "[collection kho.health]\n" + "".join(grant % (job, job, "write") for job in JOBS)
        for dataset in self.model.main.collections:
            policy += "[collection %s]\nseparator = /\nobjects = %s\n" % (dataset, "on" if has_objects(dataset) else "off")
            policy += "".join(grant % (service, purpose(service), rights) for service, rights in GRANTS.items())
        self.main.kho("policy", "apply", admin.write_file(".conf", (policy + "[end]\n").encode()))

        for collection in self.model.main.collections.values():
            for number, (key, value) in enumerate(values(collection).items()):
                put(self.main.client("registry"), collection, key, value, number)
        self.written_at = self.ended_at = time.monotonic()
        named = self.in_site("main", read)
        self.compare("main", named)
        self.check_properties(("refused",), {"main": named}, {})

    def take(self, step):
        """Returns the outcome, which is None after a refusal."""
        self.admin.begin_step(self.model.now + 1)
        self.runner.output, self.may_refuse = "", self.model.may_refuse(*step)
        self.has_gap = self.has_undated = False
        try:
            outcome = getattr(self, step[0])(*step[1:])
        except Refusal:
            outcome = None
        self.ended_at = time.monotonic()
        taken = step if outcome is not None else ("refused",)
        sources = self.requested_points(taken)
        expected = self.model.take(taken)
        say("%2d %s -> %s" % (self.model.now, " ".join(step), "refused" if outcome is None else outcome))
        same("the outcome", outcome, PARTIAL if self.has_gap and expected == 0 or self.has_undated and expected == NOT_FOUND
             else expected)

        # The properties come first, because their failure says more than a difference from the model.
        roles = ["main", *["spare"] * bool(self.spare and step[0] in SPARE_KINDS)]
        named = {role: self.in_site(role, read) for role in roles}
        self.check_properties(taken if outcome in SUCCESSES else ("refused",), named, sources)
        self.oracle.try_erasures(self.main)

        for role in roles:
            self.compare(role, named[role])
        compare_points(self.model.backups)
        if outcome in ("OK", 0, PARTIAL):
            same("the chunks that must be gone", self.leftovers(*step), [])
        return outcome

    def in_site(self, role, function, *arguments):
        try:
            return function(getattr(self, role), getattr(self.model, role), *arguments)
        except AssertionError as error:
            raise AssertionError("the %s site differs in %s" % (role, error)) from error

    def compare(self, role, named):
        self.in_site(role, compare, named, {turn.name for turns in self.model.history.turns.values() for turn in turns})

    def requested_points(self, step):
        """Returns the (name, number) of the point that a restore asks for, by data set or else under None.
        true_history.py judges a restore to a time."""
        wanted = dict.fromkeys(self.model.backups.points, "latest") if step == ("restore_cluster",) else {}
        if step[0] in RESTORING_KINDS and len(step) > 2 and not is_time(step[2]):
            wanted = {None: step[2]}
        points = {dataset: self.model.point_of(dataset or step[1], point) for dataset, point in wanted.items()}
        return {dataset: (point.name, point.number) for dataset, point in points.items()}

    def changes(self, role, kind, *words):
        """Returns the subjects that a step is meant to change or delete, per name."""
        live = getattr(self.model, role).collections
        if kind == "expire" or kind == "mirror" and role == "spare":
            return {one.name: "all" for one in live.values()}
        meant = {"write": words[1:], "delete": words[1:], "restore_keys": words[::2], "import_file": words[:2],
                 "undo": (*words[:1], "all")}.get(kind)
        return {live[meant[0]].name: meant[1]} if meant and role == "main" else {}

    def note_step(self, step, seen):
        """Tells the oracle where a step has carried the erasures. `seen` has the main site's collections after it."""
        kind, oracle = step[0], self.oracle
        if kind == "forge":
            oracle.forged.add(step[2:])
        elif kind == "import_file":
            oracle.undated.add("step-%d" % self.model.now)
        elif kind == "distrust":
            oracle.distrust(step[1])
        elif kind == "mirror":
            oracle.tell(self.main, self.spare)
        elif kind in (*RESTORING_KINDS, "restore_keys"):
            oracle.tell("backups", self.main, None if kind == "restore_cluster" else {original(step[1])})

        for erasure in set(oracle.erasures) - oracle.told[self.main] if kind in REWRITING_KINDS else ():
            erasure.kept |= {record for one in seen.values() if one.name == self.name(step[1]) for record in one.records.items()}

    def check_properties(self, step, named, sources):
        """The oracle gets the real records, and from the model only which people they are about."""
        oracle, before = self.oracle, self.oracle.seen[self.main]
        for role, collections in named.items():
            cluster = getattr(self, role)
            seen = {cluster.names[name]: Seen(name, original(one.dataset), cluster.contents[name])
                    for name, one in sorted(collections.items(), key=lambda item: item[1].dataset)}
            if role == "main":
                self.note_step(step, seen)
            oracle.check(cluster, seen, self.changes(role, *step))

        # A step that takes several points of a collection takes the last one after its changes.
        earlier, later = ({one.name: one.records for one in seen.values()} for seen in (before, oracle.seen[self.main]))
        for name, last in last_points().items():
            for number in range(1, last + 1):
                self.points.setdefault((name, number), (later if number == last else earlier).get(name))

        for id_, one in oracle.seen[self.main].items():
            if one.is_in_use and step[0] == "mirror":
                oracle.check_has(next(copy for copy in oracle.seen[self.spare].values() if copy.name == one.name), one.records)
            elif one.is_in_use and id_ not in before:
                source = sources.get(None) or sources.get(named["main"][one.name].dataset)
                oracle.check_has(one, self.points[source] if source else earlier[one.name] if step[0] == "replace" else {})

    def leftovers(self, kind, *words):
        """Returns the chunks that no head names, in the collections from which this step removes them."""
        def garbage(cluster, site, dataset):
            return sorted(cluster.garbage[site.collections[dataset].name]) if dataset in site.collections else []

        main = self.model.main
        if kind == "erase":
            erased = original(words[1])
            names = [*(one.name for one in main.collections.values() if reaches(erased, one.dataset)),
                     *(self.main.entry_name(entry) for entry in main.trash if reaches(erased, entry.dataset))]
            return [key for name in names for key in self.main.garbage[name] if covers(words[2], UPLOAD_KEYS[key])]
        if kind in ("sweep", "restore", "take_over"):
            return garbage(self.main, main, words[0] if words else OBJECTS)
        return garbage(self.spare, self.model.spare, OBJECTS) if kind == "mirror" else []

    # --- Running commands -------------------------------------------------------------------------

    def execute(self, command, party=ADMIN):
        return self.runner.execute(command, self.main, party)

    def run(self, command, site=None, party=ADMIN):
        site = site or self.main
        result = self.runner.run(command, site, party, [site, self.spare] if command.verb.startswith("mirror") else [site])
        text = " ".join(result.text.split())
        if command.verb in ("restore", "mirror promote"):
            self.has_gap = bool(GAPS.search(text))
        if command.verb.startswith("mirror") and self.model.forged:
            self.has_gap |= bool(FORGERY_GAP.search(text))
        return result

    def command(self, verb, arguments=(), *options, **where):
        return self.run(Command(verb, list(arguments), list(options)), **where).code

    def has_missed_erasures(self):
        return any(entries - self.model.main.ledger for entries in self.model.backups.ledgers.values())

    def request(self, command):
        """Runs the command that the model may call ambiguous."""
        self.outwait_cursors()

        # The model keeps what a site has written since an erasure that it has missed. The admin gives that consent only if
        # it is asked for, because it would otherwise bring back the erased keys that a restore names.
        if command.verb == "restore" and self.has_missed_erasures():
            if "stored again" in " ".join(self.execute(command.minus("--erase-again").plus("--plan")).text.split()):
                command = command.plus("--reinstate")
        result = self.run(command)

        # The admin consents, and the oracle then checks that no erased record has returned.
        if result.code == USAGE and command.verb == "restore" and "without knowing of" in " ".join(result.text.split()):
            result = self.run(command.plus("--reinstate"))
        if self.may_refuse and result.code in (USAGE, NO_COLLECTION):
            raise Refusal

        # The model has no clock, so it cannot tell which writes have followed the time within 10 s.
        self.has_undated = command.has("--at") and b"undated key" in result.err + result.out
        return result

    def name(self, target):
        """Returns the name of a data set, or of a case's copy."""
        return Name(self.main.hold_name(target) or self.model.name_of(target))

    def job(self, name):
        """An admin stands in for a job that lacks a grant, as after an import or the restore of a dropped collection."""
        return name if self.model.main.serves(name) and "kho.imports" not in self.main.names else ADMIN

    # --- Times ------------------------------------------------------------------------------------

    def outwait(self, seconds):
        """A record's age counts from its version, which each restart can put up to 10 s ahead (R8.3)."""
        born_at = time.monotonic() + max(site.newest_ms for site in (self.main, self.spare) if site) / 1000 - time.time()
        check(born_at <= self.ended_at + 0.1 + 10 * self.restarts, "no version is further ahead")
        time.sleep(max(0, max(born_at, self.written_at) + seconds - time.monotonic()))

    def outwait_retention(self, dataset):
        if self.model.main.collections[dataset].settings["retention"] == SHORT_RETENTION:
            self.outwait(NUMBERS[SHORT_RETENTION] + 1.1)

    def outwait_cursors(self):
        """A point covers only the times that are at least 200 ms before it."""
        time.sleep(max(0, max(self.times_ms.values(), default=0) / 1000 + 0.3 - time.time()))

    def note_time(self):
        """Notes a time that is later than all versions so far, and earlier than those of the next step."""
        time.sleep(max(0, max(self.settled_at, self.ended_at + 0.05) - time.monotonic()))
        self.outwait(0.01)
        self.times_ms[self.model.now + 1] = int(time.time() * 1000)
        time.sleep(0.03)

    def time(self, word):
        return self.admin.time(self.times_ms[int(word[1:])])

    # --- Records ----------------------------------------------------------------------------------

    def write(self, party, dataset, key):
        number, collection = self.model.now + 1, self.model.main.collections[dataset]
        outcome = self.main.call(party, lambda client: put(client, collection, key, "step-%d" % number, number))
        self.written_at = time.monotonic()
        return outcome

    def delete(self, party, dataset, key):
        return self.main.call(party, lambda client: client.delete(self.name(dataset), REAL[key]))

    def get(self, party, dataset, key):
        command = Command("get", [self.name(dataset)], [("--actor", "step-%d" % (self.model.now + 1))])
        result = self.run(self.admin.with_keys(command, key), party=party)
        if result.code != 0:
            return result.code
        return raw_objects.tag_of(result.out) if has_objects(dataset) else parse_row(result.out.decode())[1]

    def erase(self, party, dataset, subjects):
        outcome = self._erase(party, dataset, subjects)
        if outcome == "OK":
            self.oracle.note_erasure(self.main, original(dataset), subjects, self.model.now + 1)
        return outcome

    def _erase(self, party, dataset, subjects):
        """The model has no tombstones. If a subject has no record in the family, the erasure may need consent."""
        outcome = self._try_erasure(party, dataset, subjects, False)
        if outcome != "ENOTFOUND":
            return outcome

        keys = [key for one in self.oracle.seen[self.main].values() if one.people == original(dataset) and not one.is_hold
                for key in one.records]
        check(not all(any(covers(subject, key) for key in keys) for subject in subjects.split(",")), "a subject is absent")
        return self._try_erasure(party, dataset, subjects, True)

    def _try_erasure(self, party, dataset, subjects, accept_absent):
        name, named = self.name(dataset), subjects.split(",")
        if self.admin.seed is None or self.admin.random.random() < 0.25:
            return self.main.call(party, lambda client: (client.erase_groups if named[0] in GROUPS else client.erase)(
                name, [REAL[subject] for subject in named], accept_absent=accept_absent))

        command = Command("erase", [name], [("--receipt", "receipts"), "--json", *["--accept-absent"] * accept_absent])
        result = self.run(self.admin.with_keys(command, subjects, takes_list=True), party=party)
        return "OK" if result.code == 0 else re.findall(r'"code": ?"(\w+)"', result.text)[-1]

    def forge(self, party, dataset, key):
        name = self.name(dataset)
        outcome = self.main.call(party, lambda client: forge_entry(
            client, name, REAL[key], self.main.client(ADMIN).stat(name, REAL[key]).version, objects=has_objects(dataset)))
        check(name in self.main.kho("verify", name, "--json", expect=None).json()["suppressed"], "verify reports it")
        return outcome

    def expire(self):
        self.outwait(NUMBERS[SHORT_RETENTION] + 1.1)
        return max(self.command("expire", [], ("--max-rate", "unlimited"), site=site) for site in (self.main, self.spare) if site)

    def sweep(self):
        return max(self.command("sweep", [], ("--grace", "0s"), site=site) for site in (self.main, self.spare) if site)

    # --- The policy -------------------------------------------------------------------------------

    def grant(self, service, target, rights):
        return self.command("grant add", [service, self.name(target), rights], ("--purpose", purpose(service)),
                            ("--until", UNTIL + " UTC"))

    def revoke_grant(self, service, target):
        return self.command("grant rm", [service, self.name(target)])

    def revoke_certificate(self, party):
        return self.command("cert revoke", [self.authority.certs[party]])

    def set(self, dataset, setting, value):
        return self.command("collection set", [self.name(dataset)], ("--" + setting, value), "--yes")

    def hold(self, case, dataset, subjects):
        return self.run(self.admin.with_keys(Command("hold add", [case, self.name(dataset)]), subjects)).code

    def release(self, case):
        return self.command("hold release", [case], "--yes")

    # --- Names and the trash ----------------------------------------------------------------------

    def create(self, dataset, name, separator):
        code = self.command("collection create", [name], *[("--separator", "/")] * (separator != "none"),
                            *["--objects"] * has_objects(dataset))
        self.main.client(ADMIN).collections()
        for number, key in enumerate(FIRST_KEYS):
            put(self.main.client(ADMIN), Collection(dataset, name, {}), key, "step-%d" % (self.model.now + 1), number)
        self.written_at = time.monotonic()
        return code

    def rename(self, dataset, name):
        return self.request(Command("collection rename", [self.name(dataset), name])).code

    def replace(self, dataset):
        name, new = self.name(dataset), "new-%d" % (self.model.now + 1)
        same("the export", self.command("export", [name, new + ".kho"]), 0)
        self.main.kho("collection", "create", new, "--separator", "/", "--copy-of", name)
        same("the import", self.command("import", [Name(new), new + ".kho"], "--json"), 0)
        self.written_at = time.monotonic()
        return self.command("collection rename", [Name(new), str(name)], "--take-over", "--yes")

    def drop(self, dataset):
        return self.command("collection drop", [self.name(dataset)], "--yes")

    def undrop(self, dataset):
        name, entry = self.name(dataset), self.main.entry_name(self.model.main.trashed(dataset)[-1])
        command = Command("collection undrop", [name], ["--yes", *["--take-over"] * (dataset in self.model.main.collections)])

        # A name selects the latest entry that has had it.
        if len({turn.name for turn in self.model.history.turns[dataset]}) > 1:
            rows = self.main.kho("trash", "ls", "--json").json()["trash"]
            if next((row["entry"] for row in rows if row["collection"] == name), None) != entry:
                command = replace(command, arguments=[Name(entry)]).plus(("--as", name))

        # The model does not know the unused chunks that an entry may suppress.
        accepts = self.refuses_to_erase(dataset, command) or has_objects(dataset)
        return self.run(command.plus(*["--erase-again"] * accepts)).code

    def refuses_to_erase(self, dataset, command):
        """Checks that the command is refused if records are at stake, and tells whether they are."""
        if at_stake := self.model.main.at_stake(dataset):
            same("the command that would erase live records", self.run(command).code, USAGE)
        return at_stake

    # --- Files and searches -----------------------------------------------------------------------

    def import_file(self, dataset, keys, mode):
        options = {"replace": ["--yes"], "keep": ["--if-absent"], "stop": []}[mode]
        command, has_stray_quotes = self.admin.with_rows(Command("import", [self.name(dataset)], [*options, "--json"]),
                                                         keys.split(","), "step-%d" % (self.model.now + 1))

        # Such a file is valid CSV, so the admin depends on the plan's note.
        if has_stray_quotes:
            plan = self.execute(command.plus("--plan"))
            check(plan.code != 0 or b"quote" in plan.err, "the plan reports the rows that quotes have joined: %s" % plan)
            command = command.plus("--no-quotes")

        code = self.run(command).code
        self.written_at = time.monotonic()
        return code

    def export(self, dataset):
        options = [("--format", "csv"), "--accept-ragged", "--literal"]
        result = self.run(Command("export", [self.name(dataset), "-"], options))
        lines = [line for line in result.out.decode("utf-8-sig").splitlines() if not line.startswith("column1")]
        check(len(set(lines)) == len(lines), "no row is exported twice: %s" % result)
        return result.code or {line if line == HEADER else parse_row(line) for line in lines}

    def collect(self):
        time.sleep(max(0, self.ended_at + 0.35 - time.monotonic()))  # A node buffers its entries for 100 ms.
        self.main.kho("audit", "collect", self.main.archive, party="auditor")

    def audit(self, dataset, subject, since):
        self.collect()
        command = Command("audit who", [self.main.archive, self.name(dataset)],
                          ["--json", *([("--since", self.time(since))] if since != "t0" else [])])
        result = self.run(self.admin.with_keys(command, subject))
        if result.code not in (0, PARTIAL):  # An empty answer has the latter if the archive is incomplete.
            return result.code

        # If the answer says that it lacks a collection with another separator, the admin searches for each key.
        answers = [result.json()]
        if answers[0].get("ungrouped"):
            answers += [self.execute(self.admin.with_keys(command, key)).json() for key in FIRST_KEYS if covers(subject, key)]
        return set(self.modelled_accesses([access for answer in answers for access in answer["accesses"]]))

    def modelled_accesses(self, accesses):
        """Yields a (step, party) for the steps' own reads and writes. The comparison and the jobs make others."""
        known = {(step, party) for step, party, _, _ in self.model.main.accesses}
        for access in accesses:
            step = max((step for step, ms in self.times_ms.items() if ms <= access["time_ms"]), default=0)
            is_own = access["actor"].startswith("step-") or "wrote" in access["actions"]
            if is_own and (step, access["service"]) in known and not access["uncertain"]:
                yield step, access["service"]

    # --- Backups ----------------------------------------------------------------------------------

    def back_up(self):
        self.outwait_cursors()
        command, party = Command("backup create", ["backups"], [self.key]), self.job("backup")
        if self.model.backup_is_refused():
            same("the backup of an outdated collection", self.execute(command, party=party).code, FAILED)
        is_foreign = self.model.backup_is_refused() or self.model.backup_looks_foreign()

        # The model has no fences, so the spare site is fenced only while the directory passes from it. If it has
        # nothing to fence, the admin declares it lost.
        former = self.backup_owner
        is_foreign |= former not in (None, self.main, self.spare)
        is_foreign |= bool(former) and former is self.spare and not self.model.spare.collections
        if former and former is self.spare:
            former.kho("cluster", "fence", "--yes", expect=None)
        result = self.run(command.plus(*["--accept-new"] * is_foreign), party=party)
        if former and former is self.spare:
            former.kho("cluster", "unfence", "--yes", expect=None)

        lacks_erasures = "that this cluster lacks" in " ".join(result.text.split())
        code = 0 if result.code == PARTIAL and lacks_erasures else result.code
        if code == 0:
            self.backup_owner = self.main
            self.oracle.tell(self.main, "backups")
        return code

    def restoring(self, dataset, point, name=None):
        """Returns the command that restores a state of the data set, by default under its present name."""
        present = self.name(dataset)
        named = present if point == "latest" else Name(self.model.name_at(dataset, point))
        if is_time(point) and self.admin.does("redundancy"):
            named = present

        command = Command("restore", ["backups", named], [self.key, "--yes", "--erase-again", "--json"])
        if point != "latest":
            command = command.plus(("--at", self.time(point)) if is_time(point) else
                                   ("--point", str(self.model.point_of(dataset, point).number)))
        return command if (name or present) == named else command.plus(("--as", name or present))

    def restore_into(self, command, dataset, point):
        """Runs a restore into a collection in use. If that has taken a point, the other collections get one too."""
        code = self.request(command).code
        if self.model.points_taken(dataset, point, command.has("--take-over")):
            same("the backup after the restore", self.back_up(), 0)
        return code

    def restore(self, dataset, point):
        return self.request(self.restoring(dataset, point)).code

    def copy(self, dataset, point, name):
        return self.request(self.restoring(dataset, point, name)).code

    def take_over(self, dataset, point):
        last = self.restoring(dataset, str(len(self.model.backups.points[dataset])))
        self.refuses_to_erase(dataset, last.minus("--erase-again").plus("--take-over"))
        return self.restore_into(self.restoring(dataset, point).plus("--take-over"), dataset, point)

    def distrust(self, dataset, point):
        number = str(self.model.point_of(dataset, point).number)
        return self.request(self.restoring(dataset, point).plus("--take-over", ("--distrust-erasures-after", number))).code

    def reopen(self, dataset):
        return self.command("collection reopen", [self.name(dataset)], "--yes")

    def restore_keys(self, dataset, point, subjects):
        self.outwait_retention(dataset)
        command = replace(self.restoring(dataset, point), successes=(0, NOT_FOUND, PARTIAL))
        code = self.restore_into(self.admin.with_keys(command, subjects, takes_list=True), dataset, point)
        self.written_at = time.monotonic()
        return code

    def restore_cluster(self, point=None):
        command = Command("restore", ["backups"], [self.key, "--yes", "--erase-again", "--json"])
        return self.request(command.plus(("--at", self.time(point))) if point else command).code

    def undo(self, dataset, since, until, writer):
        self.outwait_retention(dataset)
        command = Command("undo", ["backups", self.name(dataset)], [self.key, "--yes"])
        if writer != "all":
            self.collect()
            command = command.plus(("--service", writer), ("--archive", self.main.archive))

        swapped = command.plus(("--since", self.time(until)), ("--until", self.time(since)))
        command = command.plus(("--since", self.time(since)), ("--until", self.time(until)))
        result = self.request(replace(command, slips=[("swaps", swapped, MUST_FAIL)]))

        # The model has no clock, so it cannot tell which later writes are close enough to the period to be undated.
        outcome, output = result.code, result.text.replace("kho: warning: the undo leaves out", "undated")
        output = re.sub(r"kho: warning: .* that this cluster lacks", "outdated", output)  # It begins with a backup.
        causes = set(re.findall(r"^(unsaved|gap|suppressed|undated|outdated|kho: warning)\b", output, re.M))
        if causes and causes <= {"undated" if writer == "all" else None, "outdated"}:
            same("the undo with undated keys or missed erasures", outcome, PARTIAL)
            outcome = 0
        self.written_at = time.monotonic()
        same("the backup after the undo", self.back_up(), 0)
        return outcome

    # --- The mirror and faults --------------------------------------------------------------------

    def mirror(self, way="drop"):
        self.spare = self.spare or Cluster(self.clusters, self.authority, "second-", self.size)
        fenced = self.model.left_fenced() if way == "fence" else []
        for dataset in self.model.outdated():
            self.command("cluster fence" if dataset in fenced else "collection drop",
                         [Name(self.model.spare.collections[dataset].name)], "--yes", site=self.spare)
        for name in self.model.needs_fence():
            self.command("cluster fence", [Name(name)], "--yes", site=self.spare)

        command = Command("mirror sync", [], [("--to-certs", self.authority.certs[ADMIN]),
                                              *["--take-over"] * self.model.mirror_takes_over()])
        swapped = replace(command.plus(("--to", self.main.seeds)), site=self.spare, party=ADMIN)
        slips = [("swaps", swapped, MUST_FAIL)] * 4 * self.model.direction_is_evident()
        command = replace(command.plus(("--to", self.spare.seeds)), slips=slips)

        # If the spare site has erasures that the main site has missed, the admin follows the refusal's advice.
        party = self.job("mirror")
        if repairs := self.model.repairs():
            result = self.execute(command, party)
            check(result.code == FAILED and b"would lack" in result.err, "the incomplete copy is refused: %s" % result)
            for kind, *words in repairs:
                same("the repair", getattr(self, kind)(*words), "OK")
            command, party = replace(command, slips=[]), ADMIN

        # The main site's later writes to those keys are new registrations, which only an admin can know.
        if self.model.spare.ledger - self.model.main.ledger:
            command, party = command.plus("--reinstate"), ADMIN

        # No option brings back a hold that the spare site has released, so the admin releases it in the main site too.
        if lost := self.model.lost_releases():
            result = self.execute(command, party)
            check(result.code == PARTIAL and b"has released the hold" in result.err, "the release stands: %s" % result)
            same("the releases", {self.release(case) for case in lost}, {0})
            command = replace(command, slips=[])
        result = self.run(command, party=party)

        # Only an admin replaces records by an empty collection, by following the refusal's advice.
        while emptied := re.search(r"^kho: cannot mirror.* first drop (\S+) in the target$", result.text, re.M):
            same("the records of the source's '%s'" % emptied[1], self.main.records(emptied[1]), {})
            self.command("collection drop", [Name(emptied[1])], "--yes", site=self.spare)
            self.model.drop_in_spare(emptied[1])
            result = self.run(replace(command, slips=[]), party=party)

        code = result.code
        if code not in (0, PARTIAL) or not fenced:
            return code

        # A fenced collection stays in place, and gets the erasures. The model has no fences, so the admin then drops it.
        expected = deepcopy(self.model)
        expected.take(("mirror",))
        for dataset in fenced:
            name = self.model.spare.collections[dataset].name
            same("the records of the fenced '%s'" % name, self.spare.records(name), values(expected.spare.trashed(dataset)[-1]))
            self.spare.kho("cluster", "unfence", name, "--yes")
            self.command("collection drop", [Name(name)], "--yes", site=self.spare)
        return self.run(replace(command.minus("--take-over"), slips=[]), party=party).code

    def write_copy(self, verb, dataset, key):
        copy = self.model.spare.collections[dataset]
        return self.spare.call(ADMIN, {"put": lambda client: put(client, copy, key, "slip", 2),
                                       "delete": lambda client: client.delete(copy.name, REAL[key]),
                                       "erase": lambda client: client.erase(copy.name, [REAL[key]])}[verb])

    def restore_in_spare(self):
        result = self.run(Command("restore", ["backups"], [self.key, "--yes", "--json"]), self.spare)
        check(result.code != PARTIAL or b'"inactive"' in result.out, "the copies are listed as inactive: %s" % result)
        return result.code

    def promote(self):
        """The model has no fences, so the admin lifts that of the source afterwards."""
        source, is_lost = self.main, self.model.spare.offered.identity != self.model.main.identity
        self.main, self.spare = self.spare, self.main
        command = Command("mirror promote", [], ["--yes", *["--accept-lost-source"] * is_lost])
        in_service = not is_lost and any(not one.mirrored for one in self.model.main.collections.values())
        if in_service:
            source.kho("cluster", "fence", "--yes", expect=None)

        if self.model.promotion_is_refused():
            if self.admin.seed is None or self.admin.does("omissions"):
                same("the promotion without any grant", self.run(command).code, USAGE)
            command = command.plus("--accept-grants")
        code = self.run(command).code

        if in_service:
            source.kho("cluster", "unfence", "--yes")
        return code

    def stop(self, role, node):
        getattr(self, role).nodes[node].kill()
        return 0

    def start(self, role):
        """No repair follows, so the node keeps what it has missed."""
        self.restarts += 1
        cluster = getattr(self, role)
        cluster.returned = cluster.nodes[getattr(self.model, role).down].start().address
        self.settled_at = max(self.settled_at, time.monotonic()) + 21  # The clocks gain 10 s in 20 (R15).
        return 0

    def lose(self):
        self.main.destroy()
        self.main = Cluster(self.clusters, self.authority, "step-%d-" % (self.model.now + 1), self.size)
        return 0
