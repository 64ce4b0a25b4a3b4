"""Explains why the package or libkho cannot be loaded on a system.

The package imports this module first, so an old Python must be able to run it.
"""

import os
import re
import sys

if sys.version_info < (3, 15):
    raise ImportError(
        "kho needs Python 3.15 or later, but this is Python "
        + sys.version.split()[0]
    )

REBUILD = (
    "Set KHO_LIBRARY to a libkho.so.1 that was built for this system, "
    "or use kho's S3 gateway"
)


def check_system() -> None:
    """Raise OSError if libkho does not exist for this kind of system."""
    bits = sys.maxsize.bit_length() + 1
    if (sys.platform, bits) != ("linux", 64):
        raise OSError(
            f"cannot load libkho: it needs 64-bit Linux, but this is {bits}-bit "
            f"{sys.platform}. Use a Linux container, or kho's S3 gateway."
        )


def diagnose(path: str, report: str) -> tuple[str, str] | None:
    """Return the cause and the remedy, if the library does not suit the system.

    `report` is the dynamic linker's error for the library at `path`.
    """
    # glibc's dynamic linker is missing, or musl's cannot resolve a symbol.
    if re.search(r"ld-linux[^ /]*: (cannot open|No such)|Error relocating", report):
        return "it needs glibc, but this system has another C library", REBUILD

    version = re.search(r"GLIBC_([\d.]+)' not found", report)
    if version:
        return f"this system's glibc is older than {version[1]}", REBUILD

    if "failed to map segment" in report:
        return (
            "its file system is mounted noexec, or memory is short",
            "Move it to a file system that allows programs",
        )

    # A missing file that is not libkho itself is one of its dependencies.
    missing = re.search(r"([^ /]+): (cannot open [a-z ]+: )?No such file", report)
    if missing and not path.endswith(missing[1]):
        is_openssl = missing[1] in ("libssl.so.3", "libcrypto.so.3")
        name = "OpenSSL 3" if is_openssl else missing[1]
        return f"this system lacks {name}", f"Install {name}"

    # glibc reports a library for another processor as missing.
    if missing and "/" in path and os.path.exists(path):
        return "it was built for another processor", REBUILD
    return None
