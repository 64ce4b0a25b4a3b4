"""Installs packages of conda-forge with py-rattler: conda_install.py PREFIX PACKAGE...

This script fetches the tests' Python, so it runs on the system's own, which may be as old as 3.9."""

import asyncio
import pathlib
import ssl
import sys

import rattler


async def install(prefix: str, *packages: str) -> None:
    records = await rattler.solve(["conda-forge"], packages, virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, show_progress=False)

    # Like the system's programs, these must trust the CAs that the admin has installed, such as that of a proxy.
    system = ssl.get_default_verify_paths()
    for name, target in ("cert.pem", system.cafile), ("certs", system.capath):
        link = pathlib.Path(prefix, "ssl", name)
        if target and link.exists():
            link.rename(link.with_name(name + ".conda"))
            link.symlink_to(target)


asyncio.run(install(*sys.argv[1:]))
