"""The releases from releases.txt, and what create_samples.py and the tests must agree on."""

import hashlib
from pathlib import Path

HERE = Path(__file__).parent
SAMPLES = HERE / "samples"
ROWS = [line.split() for line in (HERE / "releases.txt").read_text().splitlines() if line[:1].isdigit()]
VERSIONS = [row[0] for row in ROWS]
LAST_RELEASE, LAST_COMMIT = ROWS[-1][:2]

# The options of a node that shares the machine with other tests.
MODEST = "--busy-poll-us", "0", "--reserve", "64M"
PASSPHRASES = {"KHO_CA_PASSPHRASE": "of the sample's CA", "KHO_PASSPHRASE": "of the sample's admin"}


def is_at_least(version, first):
    return list(map(int, version.split("."))) >= list(map(int, first.split(".")))


def digest(version):
    """Returns the SHA-256 of the names and contents of a release's samples."""
    directory = SAMPLES / version
    lines = sorted(f"{file.relative_to(directory)} {hashlib.sha256(file.read_bytes()).hexdigest()}\n"
                   for file in directory.rglob("*") if file.is_file())
    return hashlib.sha256("".join(lines).encode()).hexdigest()
