"""Copies backups or an audit archive to a bucket with object lock, and fetches them back, with rclone:

    offsite.py copy DIRECTORY REMOTE:BUCKET/PATH LOCK_DAYS
    offsite.py fetch REMOTE:BUCKET/PATH DIRECTORY TIME

A copy chooses files that are consistent with each other, and uploads those that the bucket lacks. It ends with the
*manifest*, which has a line "SIZE NAME" for each. A fetch takes the last manifest from before TIME, and the versions
that the files had when that was stored. It therefore sees neither an unfinished copy nor any later change. Nothing
is ever deleted, and all times of objects are the bucket's, which a thief cannot set.

Failure: the previous copy stays valid, and the next one continues the work.
"""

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
import zlib
from pathlib import Path

MANIFEST = "manifest.gz"
REPORT = "offsite"  # The directory's job passes this file on to the status; see directory_watch.h.
SEEN = "offsite-seen"  # When each file and its object had last changed, at the time when they were found equal.
OVERDUE_MS = 26 * 3600 * 1000


def rclone(*args, stdin=b""):
    return subprocess.run(["rclone", "--s3-no-check-bucket", "--use-server-modtime", *args], input=stdin,
                          stdout=subprocess.PIPE, check=True).stdout


def transfer(source, target, names, *options):
    if names:
        rclone("copy", source, target, "--files-from-raw", "-", *options, stdin="\n".join(names).encode())


def list_objects(remote, *options):
    return {one["Path"]: one for one in json.loads(rclone("lsjson", remote, "--files-only", "--no-mimetype", *options))}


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
    age_days = (time.time() - datetime.datetime.fromisoformat(stored["ModTime"]).timestamp()) / 86400
    return age_days > lock_days * (0.5 - 0.1 * zlib.crc32(stored["Path"].encode()) / 2 ** 32)


def upload(root, paths, remote, lock_days, stored, seen):
    """Uploads the files whose objects are missing, old or different. Returns their sizes, and their entries for SEEN."""
    files = {str(path.relative_to(root)): path.stat() for path in paths}
    # Not every bucket has checksums, and only the head changes without growing.
    present = {name: [file.st_mtime_ns, stored[name]["ModTime"]] for name, file in files.items()
               if name in stored and Path(name).name != "head" and not needs_new_lock(stored[name], lock_days)}
    # Whoever has overwritten an object may have forged its checksum too.
    present = {name: times for name, times in present.items() if seen.get(name, times) == times}
    transfer(root, remote, files.keys() - present.keys(), "--no-check-dest")
    transfer(root, remote, present.keys() - seen.keys(), "--checksum")
    for name in files:
        (root / name).stat()  # rclone silently skips a file that was pruned meanwhile.
    return {name: file.st_size for name, file in files.items()}, present


def copy(directory, remote, lock_days):
    directory, began_ms = Path(directory).resolve(), int(time.time() * 1000)
    if not load(directory / REPORT):
        store(directory / REPORT, {"offsite_at_ms": 0, "offsite_due_ms": began_ms + OVERDUE_MS})
    if b"Enabled" not in rclone("backend", "versioning", remote):
        sys.exit(f"{remote} keeps no earlier versions, so it has no object lock. Ask for a bucket that has one.")
    target = remote, float(lock_days), list_objects(remote, "--recursive"), load(directory / SEEN)
    with tempfile.TemporaryDirectory() as temporary:
        frozen = Path(temporary)
        sizes, seen = upload(directory, choose_files(directory, frozen), *target)
        sizes |= upload(frozen, filter(Path.is_file, frozen.rglob("*")), *target)[0]
        if not sizes:
            sys.exit(f"{directory} has no backups. Check its job.")
        (frozen / MANIFEST).write_bytes(gzip.compress("".join(f"{sizes[name]} {name}\n" for name in sorted(sizes)).encode()))
        transfer(frozen, remote, [MANIFEST], "--no-check-dest")
    store(directory / SEEN, seen)
    store(directory / REPORT, {"offsite_at_ms": began_ms, "offsite_due_ms": began_ms + OVERDUE_MS})
    print(f"{remote} has all {len(sizes)} files of {directory}")


# --- Fetching ---

def fetch(remote, directory, until):
    directory = Path(directory).resolve()
    limit = datetime.datetime.fromisoformat(until.replace(" UTC", "Z")).astimezone().isoformat()
    only_manifest = remote, "--include", "/" + MANIFEST, "--s3-version-at", limit
    if not (manifest := list_objects(*only_manifest).get(MANIFEST)):
        sys.exit(f"{remote} has no complete copy from before {limit}. Check the path and the time.")
    try:
        lines = gzip.decompress(rclone("cat", *only_manifest)).decode().splitlines()
        sizes = {name: int(size) for size, name in map(str.split, lines)}
    except (gzip.BadGzipFile, zlib.error, EOFError, ValueError):
        sizes = {}
    if not sizes:
        sys.exit(f"The manifest in {remote} was overwritten at {manifest['ModTime']}. Give an earlier time.")
    if others := [path for path in directory.rglob("*") if path.is_file() and str(path.relative_to(directory)) not in sizes]:
        sys.exit(f"{others[0]} is no part of this copy. Fetch into a new directory.")
    transfer(remote, directory, sizes, "--checksum", "--s3-version-at", manifest["ModTime"])
    for name, size in sizes.items():
        if not (directory / name).is_file() or (directory / name).stat().st_size != size:
            sys.exit(f"{remote}/{name} has expired, or was overwritten before {manifest['ModTime']}. Give another time.")
    print(f"fetched {len(sizes)} files: the copy that ended at {datetime.datetime.fromisoformat(manifest['ModTime']):%F %T %z}")


if __name__ == "__main__":
    if len(sys.argv) != 5 or sys.argv[1] not in ("copy", "fetch"):
        sys.exit(__doc__)
    os.umask(0o077)
    try:
        {"copy": copy, "fetch": fetch}[sys.argv[1]](*sys.argv[2:])
    except (OSError, ValueError, subprocess.CalledProcessError) as cause:
        sys.exit(f"The {sys.argv[1]} has failed, and can be repeated: {cause}")
