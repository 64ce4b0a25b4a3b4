"""Copies backups or an audit archive to a bucket with object lock, and fetches them back, with rclone:

    offsite.py copy DIRECTORY REMOTE:BUCKET/PATH LOCK_DAYS
    offsite.py fetch REMOTE:BUCKET/PATH DIRECTORY TIME LOCK_DAYS

A copy chooses files that are consistent with each other, and uploads those that the bucket lacks. It ends with the
*manifest*, which has a line "SIZE NAME" for each. A fetch takes the last manifest from before TIME, and the versions
that the files had when that was stored. It therefore sees neither an unfinished copy nor any later change. Nothing
is ever deleted.

MinIO lets any writer backdate a version, but starts its lock at the real time. A fetch therefore skips each version
whose lock began after TIME.

Backups have their own encryption. An archive has none, so it passes through rclone's remote "encrypted".

Failure: the previous copy stays valid, and the next one continues the work.
"""

import collections
import datetime
import fcntl
import gzip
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
ENCRYPTED = "encrypted,filename_encryption=off,remote="
OVERDUE_MS = 26 * 3600 * 1000


def rclone(*args, stdin=b"", check=True, stderr=None):
    return subprocess.run([*RCLONE, *args], input=stdin, stdout=subprocess.PIPE, stderr=stderr, check=check).stdout


def encrypted(remote):
    """Returns a view of `remote` that encrypts the contents. It adds .bin to the names, and has no checksums."""
    if b"encrypted:" not in rclone("listremotes").split():
        sys.exit("rclone's settings lack the section [encrypted], with the audit archive's password; see offsite.md.")
    return f"{ENCRYPTED}'{remote}':"


def transfer(source, target, names, *options):
    if names:
        rclone("copy", source, target, "--files-from-raw", "-", *options, stdin="\n".join(names).encode())


def list_objects(remote, *options):
    return {one["Path"]: one for one in json.loads(rclone("lsjson", remote, "--files-only", "--no-mimetype", *options))}


def seconds(text):
    return datetime.datetime.fromisoformat(text).timestamp()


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


def load(path):
    try:
        return json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):
        return {}


def store(path, value):
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        json.dump(value, file)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)


# --- Choosing the files ---

def backup_files(directory):
    """Returns the finished points with their pieces and indexes, which never change (catalog.h)."""
    with open(directory / "lock-readers", "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)  # No chain is half removed.
        # A listing may have a new point and yet miss an earlier file, so it must be confirmed.
        previous, names = None, set(os.listdir(directory))
        while names != previous:
            previous, names = names, set(os.listdir(directory))
    matches = (re.fullmatch(r"(.+\.\d{6,})\.(full|incremental|(piece|index)\.\d+)", name) for name in names)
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
        sizes |= upload(frozen, filter(Path.is_file, frozen.rglob("*")), *target)[0]
        if not sizes:
            sys.exit(f"{directory} has no backups. Check its job.")
        (frozen / MANIFEST).write_bytes(gzip.compress("".join(f"{sizes[name]} {name}\n" for name in sorted(sizes)).encode()))
        transfer(frozen, view, [MANIFEST], "--no-check-dest")
    store(directory / SEEN, seen)
    store(directory / REPORT, {"offsite_at_ms": began_ms, "offsite_due_ms": began_ms + OVERDUE_MS})
    print(f"{remote} has all {len(sizes)} files of {directory}")


# --- Fetching ---

def trusted_versions(remote, names, at, last_lock_end):
    """Returns the versions that the objects really had at a time. "At" is the time with which rclone finds each."""
    found, pending = {}, {at: names}
    while pending:
        at, names = pending.popitem()
        for name, one in list_locked(remote, names, "--s3-version-at", at).items():
            if 0 < one["LockEnd"] <= last_lock_end:
                found[name] = one | {"At": at}
                continue
            cause = "it is backdated, or LOCK_DAYS is too low" if one["LockEnd"] else "it has no lock, or you lack s3:GetObjectRetention"
            print(f"warning: skipped {name} of {one['ModTime']}: {cause}", file=sys.stderr)
            earlier = datetime.datetime.fromisoformat(one["ModTime"]) - datetime.timedelta(milliseconds=1)
            pending.setdefault(earlier.isoformat(), []).append(name)
    return found


def fetch(remote, directory, until, lock_days):
    directory, lock_s = Path(directory).resolve(), float(lock_days) * 86400
    limit = datetime.datetime.fromisoformat(until.replace(" UTC", "Z")).astimezone().isoformat()
    last_lock_end = seconds(limit) + lock_s
    if not (found := trusted_versions(remote, [MANIFEST, MANIFEST + ".bin"], limit, last_lock_end)):
        sys.exit(f"{remote} has no complete copy from before {limit}. Check the path and the time.")
    view, suffix = (remote, "") if MANIFEST in found else (encrypted(remote), ".bin")
    manifest = found[MANIFEST + suffix]
    if manifest["LockEnd"] < seconds(manifest["ModTime"]) + lock_s - 3600:
        sys.exit(f"{remote} locks objects for less than {lock_days} days. Give the period of its default retention.")
    try:
        packed = rclone("cat", view, "--include", "/" + MANIFEST, "--s3-version-at", manifest["At"])
        lines = gzip.decompress(packed).decode().splitlines()
        sizes = {name: int(size) for size, name in map(str.split, lines)}
    except (gzip.BadGzipFile, zlib.error, EOFError, ValueError):
        sizes = {}
    if not sizes or any(name.startswith("/") or ".." in name.split("/") for name in sizes):
        sys.exit(f"The manifest in {remote} was overwritten at {manifest['ModTime']}. Give an earlier time.")
    if others := [path for path in directory.rglob("*") if path.is_file() and str(path.relative_to(directory)) not in sizes]:
        sys.exit(f"{others[0]} is no part of this copy. Fetch into a new directory.")
    versions = trusted_versions(remote, [name + suffix for name in sizes], manifest["ModTime"], last_lock_end)
    names_at = collections.defaultdict(list)
    for name, one in versions.items():
        names_at[one["At"]].append(name.removesuffix(suffix))
    for at, names in names_at.items():
        transfer(view, directory, names, "--ignore-times" if suffix else "--checksum", "--s3-version-at", at)
    for name, size in sizes.items():
        if name + suffix not in versions or (directory / name).stat().st_size != size:
            sys.exit(f"{remote}/{name} has expired, or was overwritten before {manifest['ModTime']}. Give another time.")
    print(f"fetched {len(sizes)} files: the copy that ended at {datetime.datetime.fromisoformat(manifest['ModTime']):%F %T %z}")


if __name__ == "__main__":
    if (sys.argv[1:2], len(sys.argv)) not in ((["copy"], 5), (["fetch"], 6)):
        sys.exit(__doc__)
    os.umask(0o077)
    try:
        {"copy": copy, "fetch": fetch}[sys.argv[1]](*sys.argv[2:])
    except (OSError, ValueError, subprocess.CalledProcessError) as cause:
        sys.exit(f"The {sys.argv[1]} has failed, and can be repeated: {cause}")
