"""A secured cluster works on arm64, and its disks can move to an x86-64 machine. The stage `arm64` runs
this file. The emulated machine has one processor, so this cannot find faults of memory ordering."""

import os
import pathlib
import re
import subprocess

import pytest

import debian_archive
from harness import BIN, ROOT, path
from vm import KERNELS, Guest, Kernel
from vm_cluster import DISKS, GuestCluster

KERNEL = Kernel("trixie", "arm64-16k")  # Its pages have 16 KiB.
TOOLS = ("bash", "coreutils", "diffutils", "dmsetup", "e2fsprogs", "kmod", "mount", "util-linux", "xfsprogs")


@pytest.fixture(scope="module")
def has_own_network():
    """The packages must be downloaded, and the guests have no network."""
    return False


def create_root(root):
    """Unpacks the libraries for the build, and the tools for the guest."""
    source_package = pathlib.Path(ROOT, "node/dist/debian/control").read_text().split("\nPackage:")[0]
    with debian_archive.opened("bookworm", "arm64") as archive:
        archive.unpack(root, [*TOOLS, *re.findall(r"z?lib[\w-]+-dev", source_package)], with_dependencies=True)

    # The linker would follow an absolute link out of the root.
    for link in root.glob("usr/lib/*/*.so"):
        if link.is_symlink() and link.readlink().is_absolute():
            name = link.readlink().name
            link.unlink()
            link.symlink_to(name)


def build(root):
    """Builds the node and the command line without optimisation, and returns their directory."""
    directory = os.path.join(ROOT, "build-arm64")
    environment = dict(os.environ, PKG_CONFIG_SYSROOT_DIR=str(root),
                       PKG_CONFIG_LIBDIR=f"{root}/usr/lib/aarch64-linux-gnu/pkgconfig")
    subprocess.run(("cmake", "-S", ROOT, "-B", directory, "-G", "Ninja", "-DCMAKE_BUILD_TYPE=None",
                    "-DCMAKE_SYSTEM_NAME=Linux", "-DCMAKE_C_COMPILER=clang-22",
                    "-DCMAKE_C_COMPILER_TARGET=aarch64-linux-gnu", "-DCMAKE_C_FLAGS=--gcc-toolchain=/usr",
                    f"-DCMAKE_SYSROOT={root}"), env=environment, check=True)
    subprocess.run(("ninja", "-C", directory, f"-j{os.cpu_count()}", "kho-node", "kho_cli"), env=environment, check=True)
    return directory + "/bin"


@pytest.mark.timeout(3600)
def test_data_from_arm64_opens_on_x86_64():
    """The second kernel is the oldest one, so the alignment of the nodes' writes changes too."""
    root = debian_archive.cached("root-bookworm-arm64", create_root)

    with Guest(KERNEL, path("machine"), build(root), DISKS, usr=root / "usr") as guest:
        assert guest.run("uname -m") == "aarch64"
        cluster = GuestCluster(guest)
        cluster.create()
        cluster.check_records()

    with Guest(KERNELS["5.10"], path("machine"), BIN, DISKS) as guest:
        cluster = GuestCluster(guest)
        cluster.reopen()
        cluster.kho("put scans moved yes")
        cluster.check_records()
        cluster.kho("backup verify backup --key-file keys")
