"""Copies backups or an audit archive to a bucket with object lock, and fetches them back, with rclone:

    offsite.py copy DIRECTORY REMOTE:BUCKET/PATH LOCK_DAYS
    offsite.py fetch REMOTE:BUCKET/PATH DIRECTORY TIME LOCK_DAYS [--accept-changed-locks[=HOURS]]

A copy chooses files that are consistent with each other, and uploads those that the bucket lacks. It ends with the
*manifest*, which has a line "SIZE NAME" for each. A fetch takes the last manifest from before TIME, and the versions
that the files had when that was stored. It therefore sees neither an unfinished copy nor any later change. Nothing
is ever deleted.

One of the listed files is checksums-HASH.gz, where HASH is its own SHA-256. It is a JSON object, in which "sha256" has
the checksum of each other file, and "previous" has the date of the previous manifest. A stored copy may have no such
file, and fetches it like any other.

MinIO lets any writer backdate a version, but starts its lock at the real time. A fetch therefore skips each manifest
whose lock began after TIME, and each file whose checksum is wrong. A lock that was changed no longer shows when it
began. With --accept-changed-locks, a fetch instead skips the manifests that other manifests contradict. Only a later
genuine copy contradicts a forgery, so the fetch also leaves out the last HOURS before TIME. Give a period in which a
genuine copy has certainly ended. The default is 26, after which the status reports that a copy is overdue.

Backups have their own encryption. An archive has none, so it passes through rclone's remote "encrypted".

Failure: the previous copy stays valid, and the next one continues the work.
"""

import collections
import datetime
import errno
import fcntl
import gzip
import hashlib
import json
import os
import re
import shutil
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
import zlib
from pathlib import Path

RCLONE = "rclone", "--s3-no-check-bucket", "--use-server-modtime"
MANIFEST = "manifest.gz"
PROBE = "probe"
REPORT = "offsite"  # The directory's job passes this file on to the status; see directory_watch.h.
SEEN = "offsite-seen"  # When each file and its object had last changed, at the time when they were found equal.
HASHED = "offsite-hashed"  # When each file had last changed, and its SHA-256 then.
CHECKSUMS = re.compile(r"checksums-([0-9a-f]{64})\.gz")
POINT_FILE = re.compile(r"(.+\.\d{6,}(?:-\d{6,})?)\.(full|incremental|(piece|index)\.\d+)")
ACCEPT = "--accept-changed-locks"
ENCRYPTED = "encrypted,filename_encryption=off,remote="
OVERDUE_MS = 26 * 3600 * 1000


def rclone(*args, stdin=b"", check=True, stderr=None):
    return subprocess.run([*RCLONE, *args], input=stdin, stdout=subprocess.PIPE, stderr=stderr, check=check).stdout


def encrypted(remote):
    """Returns a view of `remote` that encrypts the contents. It adds .bin to the names, and has no checksums."""
    if b"encrypted:" not in rclone("listremotes").split():
        sys.exit("rclone's settings lack the section [encrypted], with the audit archive's password; see 'Start the copies' in backup.md.")
    return f"{ENCRYPTED}'{remote}':"


def transfer(source, target, names, *options, check=True):
    if names:
        rclone("copy", source, target, "--files-from-raw", "-", *options, stdin="\n".join(names).encode(), check=check)


def list_objects(remote, *options):
    return {one["Path"]: one for one in json.loads(rclone("lsjson", remote, "--files-only", "--no-mimetype", *options))}


def parse_time(text):
    """Before Python 3.11, fromisoformat() needs 3 or 6 digits in a fraction, and an offset of the form +07:00."""
    text = re.sub(r"\.(\d+)", lambda fraction: "." + fraction[1].ljust(6, "0")[:6], text)
    text = re.sub(r"(Z| UTC)$", "+00:00", text)
    text = re.sub(r"(:[\d.]+) ?([+-]\d\d):?(\d\d)?$", lambda end: f"{end[1]}{end[2]}:{end[3] or '00'}", text)
    return datetime.datetime.fromisoformat(text)


def seconds(text):
    return parse_time(text).timestamp()


def list_locked(remote, names, *options):
    """Lists objects with "LockEnd", the end of their lock in compliance mode, or 0. rclone shows that only in its log
    of the requests for the MIME types, which it sends one after the other."""
    try:
        result = subprocess.run([*RCLONE, "lsjson", remote, "--recursive", "--files-only", "--files-from-raw", "-", "-vv",
                                 "--dump", "headers", *options], input="\n".join(names), capture_output=True, text=True, check=True)
    except subprocess.CalledProcessError as failure:
        sys.exit(f"{remote} cannot be listed. rclone's log ends with:\n{failure.stderr[-500:]}")
    objects = {one["Path"]: one | {"LockEnd": 0} for one in json.loads(result.stdout)}
    for request in re.split(r": HEAD (?=/)", result.stderr)[1:]:
        parts = urllib.parse.unquote(re.match(r"[^? ]+", request)[0]).split("/")
        name = next((name for name in ("/".join(parts[-2:]), parts[-1]) if name in objects), None)
        lock = dict(re.findall(r"^X-Amz-Object-Lock-([\w-]+): (\S+)", request, re.M))
        if name and lock.get("Mode") == "COMPLIANCE":
            objects[name]["LockEnd"] = seconds(lock["Retain-Until-Date"])
    return objects


def sha256(path):
    digest = hashlib.sha256()
    with open(path, "rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()


def load(path):
    try:
        return json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):
        return {}


def sync_name(path):
    descriptor = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # Some network shares cannot sync a directory.
            raise
    finally:
        os.close(descriptor)


def store(path, value):
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        json.dump(value, file)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)
    sync_name(path)


# --- Choosing the files ---

def backup_files(directory):
    """Returns the finished points with their pieces and indexes, which never change (catalog.h)."""
    with open(directory / "lock-readers", "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)  # No chain is half removed.
        # A listing may have a new point and yet miss an earlier file, so it must be confirmed.
        previous, names = None, set(os.listdir(directory))
        while names != previous:
            previous, names = names, set(os.listdir(directory))
    matches = map(POINT_FILE.fullmatch, names)
    return [directory / one[0] for one in matches if one and {one[1] + ".full", one[1] + ".incremental"} & names]


def archive_files(directory, frozen):
    """Returns the finished volumes, and copies the files that change to `frozen`. The head comes first, because it
    says how much of the others counts (archive/format.h)."""
    frozen.mkdir(exist_ok=True)
    shutil.copy2(directory / "head", frozen)
    shutil.copy2(directory / "maps", frozen)
    first, last = struct.unpack_from("<II", (frozen / "head").read_bytes(), 32)
    finished = []
    for volume in directory.glob("*.log"):
        if not volume.stem.isdigit() or not first <= int(volume.stem) <= last:
            continue
        if int(volume.stem) < last and volume.with_suffix(".idx").exists():
            finished += [volume, volume.with_suffix(".idx")]
        else:
            shutil.copy2(volume, frozen)
    if (directory / "head").read_bytes()[32:36] != struct.pack("<I", first):
        sys.exit(f"A volume of {directory} has just expired. The next copy will succeed.")
    return finished


def choose_files(directory, frozen):
    if not (directory / "head").exists():
        return backup_files(directory)
    # The playbook moves the archive of a lost cluster into a subdirectory.
    archives = [directory, *(head.parent for head in directory.glob("cluster-*/head"))]
    return [path for one in archives for path in archive_files(one, frozen / one.relative_to(directory))]


# --- Copying ---

def needs_new_lock(stored, lock_days):
    """A lock starts with the upload, so a file is uploaded again before half of it has passed. The name spreads
    that work over several days."""
    age_days = (time.time() - seconds(stored["ModTime"])) / 86400
    return age_days > lock_days * (0.5 - 0.1 * zlib.crc32(stored["Path"].encode()) / 2 ** 32)


def check_lock(remote, lock_days):
    """Exits unless the bucket locks a new object for long enough."""
    rclone("rcat", f"{remote}/{PROBE}", stdin=b"This object tests the lock.\n")
    if list_locked(remote, [PROBE])[PROBE]["LockEnd"] < time.time() + (lock_days - 0.5) * 86400:
        sys.exit(f"{remote} has no object lock in compliance mode for {lock_days:g} days. Ask the bucket's team for that "
                 "default retention, and for the right s3:GetObjectRetention.")


def differing(root, remote, names):
    """Returns the files whose objects differ from them, or cannot be compared."""
    options = ["--download"] if remote.startswith(ENCRYPTED) else []
    equal = rclone("check", root, remote, "--files-from-raw", "-", "--match", "-", *options, check=False,
                   stdin="\n".join(names).encode(), stderr=subprocess.DEVNULL) if names else b""
    return names - set(equal.decode().splitlines())


def upload(root, paths, remote, lock_days, stored, seen):
    """Uploads the files whose objects are missing, old or different. Returns their sizes, and their entries for SEEN."""
    files = {str(path.relative_to(root)): path.stat() for path in paths}
    # Not every bucket has checksums, and only the head changes without growing.
    present = {name: [file.st_mtime_ns, stored[name]["ModTime"]] for name, file in files.items()
               if name in stored and Path(name).name != "head" and not needs_new_lock(stored[name], lock_days)}
    # Whoever has overwritten an object may have forged its checksum too.
    present = {name: times for name, times in present.items() if seen.get(name, times) == times}
    for name in differing(root, remote, present.keys() - seen.keys()):
        del present[name]
    transfer(root, remote, files.keys() - present.keys(), "--no-check-dest")
    for name in files:
        (root / name).stat()  # rclone silently skips a file that was pruned meanwhile.
    return {name: file.st_size for name, file in files.items()}, present


def hash_files(root, names, known):
    """Returns the files' entries for HASHED. It reads only the files that have no current entry in `known`."""
    entries = {}
    for name in names:
        changed_ns = (root / name).stat().st_mtime_ns
        is_current = name in known and known[name][0] == changed_ns
        entries[name] = known[name] if is_current else [changed_ns, sha256(root / name)]
    return entries


def upload_manifest(scratch, remote, sizes, hashed, previous):
    """Completes a copy. `previous` is the date of the bucket's latest manifest, or None."""
    checksums = {"previous": previous, "sha256": {name: entry[1] for name, entry in hashed.items()}}
    packed = gzip.compress(json.dumps(checksums).encode())
    checksums_name = f"checksums-{hashlib.sha256(packed).hexdigest()}.gz"
    (scratch / checksums_name).write_bytes(packed)
    transfer(scratch, remote, [checksums_name], "--no-check-dest")

    lines = (f"{size} {name}\n" for name, size in sorted((sizes | {checksums_name: len(packed)}).items()))
    (scratch / MANIFEST).write_bytes(gzip.compress("".join(lines).encode()))
    transfer(scratch, remote, [MANIFEST], "--no-check-dest")


def copy(directory, remote, lock_days):
    directory, began_ms = Path(directory).resolve(), int(time.time() * 1000)
    if not load(directory / REPORT):
        store(directory / REPORT, {"offsite_at_ms": 0, "offsite_due_ms": began_ms + OVERDUE_MS})
    check_lock(remote, float(lock_days))
    view = encrypted(remote) if (directory / "head").exists() else remote
    stored, seen = list_objects(view, "--recursive"), load(directory / SEEN)
    if view != remote and MANIFEST in stored and not rclone("cat", view + MANIFEST, check=False):
        seen = {}  # The password has changed.
    target = view, float(lock_days), stored, seen

    with tempfile.TemporaryDirectory() as temporary:
        frozen = Path(temporary)
        sizes, seen = upload(directory, choose_files(directory, frozen), *target)
        frozen_sizes, _ = upload(frozen, filter(Path.is_file, frozen.rglob("*")), *target)
        if not sizes and not frozen_sizes:
            sys.exit(f"{directory} has no backups. Check its job.")

        # A checksum must describe the object, so each file that was just uploaded is read again.
        known = {name: entry for name, entry in load(directory / HASHED).items() if name in seen}
        hashed = hash_files(directory, sizes, known) | hash_files(frozen, frozen_sizes, {})
        sizes |= frozen_sizes
        upload_manifest(frozen, view, sizes, hashed, stored.get(MANIFEST, {}).get("ModTime"))

    store(directory / HASHED, hashed)
    store(directory / SEEN, seen)
    store(directory / REPORT, {"offsite_at_ms": began_ms, "offsite_due_ms": began_ms + OVERDUE_MS})
    print(f"{remote} has all {len(sizes)} files of {directory}")


# --- Reading earlier versions ---

# `checksums` is empty if the manifest has none. `previous` is None for such a copy, and for the first one.
Manifest = collections.namedtuple("Manifest", "date sizes checksums previous")


def warn(message):
    print("warning: " + message, file=sys.stderr)


class History:
    """All versions of the objects at one path of a bucket. rclone selects a version by its date."""

    def __init__(self, remote):
        self.remote = remote
        self.versions = collections.defaultdict(list)
        for one in json.loads(rclone("lsjson", remote, "--recursive", "--files-only", "--no-mimetype", "--s3-versions")):
            self.versions[re.sub(r"-v\d{4}-\d\d-\d\d-\d{6}-\d{3}(?=(\.[^.]*)?$)", "", one["Path"])].append(one["ModTime"])

        # A thief can add a manifest of the other kind, so choose_manifest() decides whether the copy is encrypted.
        self.suffix = ""

    def dates(self, name, until_s):
        """Returns the dates of a file's versions up to a time, the newest first."""
        return sorted((date for date in self.versions[name + self.suffix] if seconds(date) <= until_s), key=seconds, reverse=True)

    def locks(self, names, date):
        """Works like list_locked(), for the versions that the files had at a date."""
        objects = list_locked(self.remote, [name + self.suffix for name in names], "--s3-version-at", date)
        return {name.removesuffix(self.suffix): one for name, one in objects.items()}

    def download(self, names, date, directory, strict=False):
        """Replaces the files with the versions that they had at a date. Returns the names of those that have arrived.

        Junk makes rclone fail, but must not end the search for the genuine version. With `strict`, only a failure to
        decrypt counts as junk, and any other raises an exception."""
        for name in names:
            (directory / name).unlink(missing_ok=True)

        if strict and self.suffix:
            with tempfile.TemporaryDirectory() as scratch:
                transfer(self.remote, scratch, [name + self.suffix for name in names], "--s3-version-at", date)
                transfer(encrypted(scratch), directory, names, check=False)
        else:
            view = encrypted(self.remote) if self.suffix else self.remote
            transfer(view, directory, names, "--s3-version-at", date, check=strict)
        return {name for name in names if (directory / name).exists()}


def keep_matching(directory, names, checksums):
    """Removes the files whose checksums are wrong, and returns the names of the others that exist."""
    matching = {name for name in names if (directory / name).exists() and sha256(directory / name) == checksums[name]}
    for name in set(names) - matching:
        (directory / name).unlink(missing_ok=True)
    return matching


def fetch_by_checksums(history, checksums, date, directory, strict=False):
    """Fetches the versions up to a date that have these checksums. Returns the names of the files that have none."""
    missing = checksums.keys() - keep_matching(directory, checksums, checksums)
    missing -= keep_matching(directory, history.download(missing, date, directory, strict), checksums)

    for name in sorted(missing):
        for earlier in history.dates(name, seconds(date)):
            if keep_matching(directory, history.download([name], earlier, directory, strict), checksums):
                missing.remove(name)
                break
            warn(f"skipped {name} of {earlier}: it is backdated or unreadable, because it lacks the manifest's checksum")
    return missing


def read_manifest(history, date, strict=True):
    """Returns a version of the manifest, or None if it is invalid. See History.download() for `strict`."""
    with tempfile.TemporaryDirectory() as temporary:
        scratch = Path(temporary)
        try:
            history.download([MANIFEST], date, scratch, strict)
            lines = gzip.decompress((scratch / MANIFEST).read_bytes()).decode().splitlines()
            sizes = {name: int(size) for size, name in map(str.split, lines)}
            if not sizes or any(name.startswith("/") or ".." in name.split("/") for name in sizes):
                return None

            listed = next(filter(None, map(CHECKSUMS.fullmatch, sizes)), None)
            if listed is None:
                return Manifest(date, sizes, {}, None)

            del sizes[listed[0]]
            fetch_by_checksums(history, {listed[0]: listed[1]}, date, scratch, strict)
            details = json.loads(gzip.decompress((scratch / listed[0]).read_bytes()))
            previous = seconds(details["previous"]) if details["previous"] else None
            return Manifest(date, sizes, {name: details["sha256"][name] for name in sizes}, previous)
        except (FileNotFoundError, gzip.BadGzipFile, zlib.error, EOFError, ValueError, KeyError, TypeError):
            return None


# --- Choosing the manifest ---

def locked_days(version):
    """Returns the whole days from a version's date to the end of its lock, which began up to an hour earlier."""
    return int((version["LockEnd"] - seconds(version["ModTime"]) + 3600) // 86400)


def lock_proves_age(version, until_s, lock_days):
    """Returns whether the version's lock began before a time, even if the bucket's period was shortened."""
    return 0 < version["LockEnd"] <= until_s + min(lock_days, locked_days(version)) * 86400


def manifest_by_lock(history, until_s, lock_days):
    """Returns the last manifest whose lock began before a time, or None."""
    dates = history.dates(MANIFEST, until_s)
    for date in dates:
        version = history.locks([MANIFEST], date).get(MANIFEST)
        if not version or not version["LockEnd"]:
            warn(f"skipped {MANIFEST} of {date}: it has no lock, or you lack s3:GetObjectRetention")
        elif not lock_proves_age(version, until_s, lock_days):
            warn(f"skipped {MANIFEST} of {date}, whose lock lasts {locked_days(version)} days: it is backdated, "
                 f"LOCK_DAYS is too low, or the lock was extended (see {ACCEPT})")
        elif locked_days(version) < lock_days:
            sys.exit(f"{history.remote} has locked the copy of {date} for less than {lock_days:g} days. Ask the bucket's team "
                     "for its default retention at that time, and give that period.")
        elif manifest := read_manifest(history, date, strict=False):
            return manifest
        else:
            sys.exit(f"The manifest in {history.remote} was overwritten at {date}, or cannot be read. Give an earlier time, "
                     "unless rclone has reported another cause.")

        # If the locks were changed, a longer search would return an outdated copy.
        if seconds(date) < seconds(dates[0]) - OVERDUE_MS / 1000:
            break
    return None


def rewrites_points(history, manifest):
    """Returns whether a manifest disagrees with the previous one about a finished point, which never changes."""
    earlier = (read_manifest(history, date) for date in history.dates(MANIFEST, seconds(manifest.date))[1:])
    previous = next(filter(None, earlier), None)
    return previous is not None and any(manifest.checksums.get(name) != checksum for name, checksum in previous.checksums.items()
                                        if name in manifest.sizes and POINT_FILE.fullmatch(name))


def missed_extension(history, date, until_s, lock_days):
    """Returns whether a manifest has the lock of a late upload, while that of an older one was extended."""
    unextended_max_s = time.time() + (lock_days + 1) * 86400
    version = history.locks([MANIFEST], date).get(MANIFEST)
    if not version or version["LockEnd"] > unextended_max_s or lock_proves_age(version, until_s, lock_days):
        return False

    older = [one for one in history.dates(MANIFEST, seconds(date))[1:] if seconds(one) >= seconds(date) - OVERDUE_MS / 1000]
    return any(other["LockEnd"] > unextended_max_s for one in older for other in history.locks([MANIFEST], one).values())


def last_safe_time(history, until_s, margin_s):
    """Returns the time up to which every forgery has a genuine successor, given that a copy ended within the margin.

    A forgery that follows the last genuine copy looks exactly like a genuine one. Its author has all secrets of the
    backup machine, can forge successors too, and chooses the date by which the bucket orders the versions."""
    dates = history.dates(MANIFEST, until_s)
    if margin_s > 0 and len(dates) > 1 and seconds(dates[0]) < until_s - margin_s:
        sys.exit(f"No copy in {history.remote} has ended in the {margin_s / 3600:g} hours before TIME, so the last ones may "
                 "be forged. Give a time at which the copies still worked; see 'Changed locks' in backup.md.")

    # The first copy of all follows no genuine one.
    return max(until_s - margin_s, seconds(dates[-1]))


def manifest_by_succession(history, until_s, lock_days, margin_s):
    """Returns the last manifest from before a time and its margin that no other one contradicts, or None.

    A thief cannot remove a genuine manifest, and that names its predecessor. Every manifest between the two is forged.
    But a forged one can contradict the genuine ones too, so a contradiction must not lead far into the past."""
    for name, dates in history.versions.items():
        if (name.startswith(MANIFEST) or CHECKSUMS.match(name)) and len(set(dates)) < len(dates):
            sys.exit(f"{history.remote}/{name} has several versions with the same date, so a forged one may hide the genuine one. "
                     "See 'Backdated objects' in backup.md.")

    latest = history.dates(MANIFEST, until_s)[0]
    limit_s = safe_s = last_safe_time(history, until_s, margin_s)
    oldest_s = min(seconds(latest), safe_s) - OVERDUE_MS / 1000
    for date in history.dates(MANIFEST, until_s + OVERDUE_MS / 1000):
        if seconds(date) < oldest_s:
            break

        manifest = read_manifest(history, date)
        if manifest is None:
            warn(f"skipped {MANIFEST} of {date}: it is forged or unreadable")
            continue

        is_confirmed = seconds(date) == limit_s
        is_undisputed = is_confirmed or (seconds(date) < limit_s and not rewrites_points(history, manifest))
        if is_undisputed and not missed_extension(history, date, until_s, lock_days):
            if seconds(latest) > safe_s:
                warn(f"left out the newer copies up to {latest}, because nothing proves that they are genuine. To get a "
                     f"newer one with {ACCEPT}=HOURS, see 'Changed locks' in backup.md")
            elif margin_s == 0:
                warn(f"without a margin, nothing in the bucket proves that the copy of {date} is genuine")
            return manifest

        if seconds(date) <= safe_s:
            warn(f"skipped {MANIFEST} of {date}: it is backdated, according to its lock or to another manifest")

        # If this one is genuine, either it is the first copy, and all older ones are forged, or it has no checksums,
        # and exposes no forgery in spite of the margin.
        ends_succession = manifest.previous is None and (manifest.checksums or margin_s > 0)
        if ends_succession and seconds(date) <= until_s and not missed_extension(history, date, until_s, lock_days):
            warn(f"{MANIFEST} of {date} names no predecessor, so nothing confirms the older copies")
            break
        limit_s = min(limit_s, manifest.previous or limit_s)
    return None


def choose_manifest(history, until_s, lock_days, margin_s):
    """Returns the manifest of the last copy from before a time, and sets history.suffix for that copy. `margin_s` is
    None unless the locks were changed."""
    locks_changed = margin_s is not None
    if locks_changed and history.versions[MANIFEST] and history.versions[MANIFEST + ".bin"]:
        sys.exit(f"{history.remote} has both encrypted and plain manifests, so one kind is forged. See 'Changed locks' in backup.md.")

    exists = False
    for suffix in "", ".bin":
        history.suffix = suffix
        if not history.dates(MANIFEST, until_s):
            continue

        exists = True
        manifest = (manifest_by_succession(history, until_s, lock_days, margin_s) if locks_changed else
                    manifest_by_lock(history, until_s, lock_days))
        if manifest:
            return manifest

    limit = datetime.datetime.fromtimestamp(until_s).astimezone().isoformat()
    if not exists:
        sys.exit(f"{history.remote} has no complete copy from before {limit}. Check the path and the time.")
    if locks_changed:
        sys.exit(f"No manifest in {history.remote} from before {limit} can be trusted. Try an earlier time, and see "
                 "'Changed locks' in backup.md.")
    sys.exit(f"{history.remote} has copies that are dated before {limit}, but their locks do not prove that. Check LOCK_DAYS. "
             f"If the bucket's team has changed the locks, read 'Changed locks' in backup.md, and add {ACCEPT}. "
             "Otherwise the skipped copies are forged, so give a time before them.")


# --- Fetching ---

def undisputed_version(history, name, size, dates, directory):
    """Returns one of the dates if all those versions that have the right size are equal, and otherwise None."""
    by_checksum = {}
    for date in dates:
        if not history.download([name], date, directory) or dates.count(date) > 1:
            return None
        if (directory / name).stat().st_size == size:
            by_checksum[sha256(directory / name)] = date
    return by_checksum.popitem()[1] if len(by_checksum) == 1 else None


def fetch_by_locks(history, manifest, directory, is_proven, locks_changed):
    """Fetches a copy that has no checksums. Returns the names of the files that have no trustworthy version."""
    latest = history.locks(manifest.sizes, manifest.date)
    previous = history.dates(MANIFEST, seconds(manifest.date))[1:2]
    names_at = collections.defaultdict(list)
    for name, size in manifest.sizes.items():
        dates = history.dates(name, seconds(manifest.date))
        if name in latest and (is_proven(latest[name]) or (locks_changed and len(dates) == 1)):
            date = manifest.date
        elif locks_changed:
            # Each copy has another head, and all have the same size.
            since_s = seconds(previous[0]) if previous and Path(name).name == "head" else 0
            date = undisputed_version(history, name, size, [one for one in dates if seconds(one) > since_s], directory)
        else:
            warn(f"skipped the latest version of {name}: it is backdated, or its lock was changed (see {ACCEPT})")
            date = next((one for one in dates if any(map(is_proven, history.locks([name], one).values()))), None)
        if date:
            names_at[date].append(name)

    missing = set(manifest.sizes)
    for date, names in names_at.items():
        missing -= {name for name in history.download(names, date, directory) if (directory / name).stat().st_size == manifest.sizes[name]}
    for name in missing:
        (directory / name).unlink(missing_ok=True)
    return missing


def parse_margin_s(option):
    match = re.fullmatch(ACCEPT + r"(?:=(\d+(?:\.\d+)?))?", option)
    if not match:
        sys.exit(__doc__)
    return float(match[1]) * 3600 if match[1] else OVERDUE_MS / 1000


def fetch(remote, directory, until, lock_days, option=None):
    directory, lock_days, locks_changed = Path(directory).resolve(), float(lock_days), option is not None
    until_s, margin_s = seconds(until), parse_margin_s(option) if locks_changed else None
    history = History(remote)
    manifest = choose_manifest(history, until_s, lock_days, margin_s)

    for path in filter(Path.is_file, directory.rglob("*")):
        if str(path.relative_to(directory)) not in manifest.sizes:
            sys.exit(f"{path} is no part of this copy. Fetch into a new directory.")

    if manifest.checksums:
        missing = fetch_by_checksums(history, manifest.checksums, manifest.date, directory)
    else:
        missing = fetch_by_locks(history, manifest, directory, lambda one: lock_proves_age(one, until_s, lock_days), locks_changed)
    if missing:
        sys.exit(f"{directory} lacks {len(missing)} of {len(manifest.sizes)} files, such as {min(missing)}. If rclone has reported an "
                 "error, repeat the fetch. Otherwise they have expired or were overwritten, so give another time.")

    # rclone syncs nothing. One call also covers the directories that it has created.
    subprocess.run(["sync", "--file-system", directory], check=True)
    print(f"fetched {len(manifest.sizes)} files: the copy that ended at {parse_time(manifest.date):%F %T %z}")


if __name__ == "__main__":
    if (sys.argv[1:2], len(sys.argv)) not in ((["copy"], 5), (["fetch"], 6), (["fetch"], 7)):
        sys.exit(__doc__)
    os.umask(0o077)
    try:
        {"copy": copy, "fetch": fetch}[sys.argv[1]](*sys.argv[2:])
    except (OSError, ValueError, subprocess.CalledProcessError) as cause:
        sys.exit(f"The {sys.argv[1]} has failed, and can be repeated: {cause}")
