"""A chain of 2,000 points in a directory of 10,000 is listed, verified, restored and pruned with linear
work and bounded memory. The test copies a real point to make the files, and counts instead of timing.

Settings for --set: chain=N (the points per chain, of which there are five).
"""

import ctypes
import datetime
import json
import os
import struct
import time

import pytest

from harness import KHO, PROBE, path, run, say
from preloading import preloaded

pytestmark = pytest.mark.slow

CHAINS, KEYS, STEP_MS, VALUE_SIZE = 5, 1000, 300000, 4000
XXH, LZ4 = ctypes.CDLL("libxxhash.so.0"), ctypes.CDLL("liblz4.so.1")

# Comparisons of names reveal a search of the directory per point.
COUNTER = r"""#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
static _Atomic long opens, comparisons, syncs;
int fsync(int fd) { syncs++; return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(fd); }
FILE *fopen(const char *path, const char *mode)
{
    opens++;
    return ((FILE *(*)(const char *, const char *))dlsym(RTLD_NEXT, "fopen"))(path, mode);
}
FILE *fopen64(const char *path, const char *mode) { return fopen(path, mode); }
int strcmp(const char *a, const char *b)
{
    for (comparisons++; *a != 0 && *a == *b; a++)
        b++;
    return (unsigned char)*a - (unsigned char)*b;
}
__attribute__((destructor)) static void report(void)
{
    FILE *status = fopen("/proc/self/status", "r"), *out = fopen("counts", "w");
    long peak_kib = 0;
    for (char line[256]; fgets(line, sizeof line, status) != NULL;)
        sscanf(line, "VmHWM: %ld", &peak_kib);
    fprintf(out, "[%ld, %ld, %ld, %ld]", opens, comparisons, syncs, peak_kib);
    fclose(out);
}"""


class Hash128(ctypes.Structure):
    _fields_ = [("low", ctypes.c_uint64), ("high", ctypes.c_uint64)]


def xxh3(data, seed=0, bits=64):
    function = getattr(XXH, "XXH3_%dbits_withSeed" % bits)
    function.restype = ctypes.c_uint64 if bits == 64 else Hash128
    return function(bytes(data), ctypes.c_size_t(len(data)), ctypes.c_uint64(seed))


def lz4(function, data):
    out = ctypes.create_string_buffer(1 << 17)
    return ctypes.string_at(out, function(data, out, len(data), len(out)))


def map_of_hour(encoded, hour):
    """Returns the map with another time of its witnesses, as the repair job makes one every hour."""
    rest = encoded[48:128] + struct.pack("<Q", hour) + encoded[136:]
    digest = xxh3(rest, xxh3(encoded[:32]), 128)
    return encoded[:32] + struct.pack(">QQ", digest.high, digest.low) + rest


def changes(number):
    """Returns the length of each value that a point has, or None for a deletion."""
    return {"k%d" % ((7 * number + i) % KEYS): VALUE_SIZE + number % 997 if i else None for i in range(5)}


def multiply(directory, chain, first_ms):
    """Replaces the only point of `records` with chains of points that are five minutes apart."""
    with open(path(directory, "records.000001.full"), "rb") as file:
        header, real_map = file.read(256), lz4(LZ4.LZ4_decompress_safe, file.read()[16:])
    for number in range(1, CHAINS * chain + 1):
        full, at_ms = number % chain == 1, first_ms + number * STEP_MS
        ends_chain = number % chain == 0 and number < CHAINS * chain  # No record may vanish before the next full point.
        states = dict.fromkeys("k%d" % key for key in range(KEYS)) if ends_chain else changes(number)
        rows = b"".join(struct.pack("<HHIQII", len(key), size is None, size or 0, at_ms - 1000 << 20, 2, 0) +
                        key.encode() + bytes(size or 0) for key, size in states.items())
        point = bytearray(header)
        for raw in real_map if number % chain < 2 else map_of_hour(real_map, number // 12), rows:
            stored = lz4(LZ4.LZ4_compress_default, raw)
            block = struct.pack("<II", len(stored), len(raw)) + stored
            point += struct.pack("<Q", xxh3(block, number + len(point))) + block
        struct.pack_into("<QQI", point, 8, number, 0 if full else number - 1, number)
        struct.pack_into("<QQQ96x", point, 128, at_ms, len(states), len(point))
        struct.pack_into("<Q", point, 248, xxh3(point[:248]))
        with open(path(directory, "records.%06d.%s" % (number, "full" if full else "incremental")), "wb") as file:
            file.write(point)


def costs_of(cluster, chain):
    """Returns the opened files, the comparisons, the syncs and the peak memory in KiB of each command."""
    def measure(name, *words, expect=0):
        began, cpu_s = time.monotonic(), sum(os.times()[2:4])
        result = run(KHO, *words, "--cluster", cluster.cluster,
                     environment=preloaded(path("counter.so")), within=300, expect=expect)
        with open(path("counts"), encoding="ascii") as file:
            costs[name] = json.load(file)
        say("%s, %d points: %s in %.1f s, with %.1f s of CPU" % (
            name, count, costs[name], time.monotonic() - began, sum(os.times()[2:4]) - cpu_s))
        return result.text

    def check_restored(name, last):
        states = {key: size for number in range(count - chain, last) for key, size in changes(number + 1).items()}
        rows = map(json.loads, cluster.kho("ls", name, "--json").out.splitlines())
        assert {row["key"]: row["length"] for row in rows} == {key: size for key, size in states.items() if size}

    costs, count, directory = {}, CHAINS * chain, "backup%d" % chain
    first_ms = int(time.time() - 2 * 86400) * 1000 - count * STEP_MS
    cluster.kho("backup", "create", directory, "records", "--unencrypted")
    multiply(directory, chain, first_ms)
    for verb in "ls", "verify":
        assert measure(verb, "backup", verb, directory).count("incremental") == count - CHAINS
    measure("plan of the cluster", "restore", directory, "--plan")
    measure("restore", "restore", directory, "records", "--as", "all%d" % chain)
    check_restored("all%d" % chain, count)
    at = datetime.datetime.fromtimestamp((first_ms + (count - 9) * STEP_MS) / 1000, datetime.timezone.utc)
    # The copied points have no cursors, so nothing shows that they have all deletions before a time.
    assert "so those records return" in measure(
        "restore by time", "restore", directory, "records", "--as", "at%d" % chain, "--at", at.isoformat(), expect=8)
    check_restored("at%d" % chain, count - 9)
    assert measure("prune", "backup", "prune", directory, "--retention", "1d").count("removed") == count - chain
    return costs


@pytest.mark.unsanitized
def test_work_is_linear_and_memory_is_bounded(clusters, settings):
    chain = settings(chain=2000).chain
    cluster = clusters.of([clusters.member(name, options=("--busy-poll-us", "0")) for name in "abc"], partitions=4096)
    cluster.kho(*PROBE, expect=None)  # This creates kho.health.
    run("cc", "-O", "-shared", "-fPIC", "-o", "counter.so", "-x", "c", "-", stdin=COUNTER.encode())
    small, large = costs_of(cluster, chain // 10), costs_of(cluster, chain)
    for name, (opens, comparisons, syncs, peak_kib) in large.items():
        passes = 2 if name == "prune" else 1  # It also checks all points for losses.
        assert CHAINS * chain <= opens <= (2 + 2 * passes) * CHAINS * chain, name
        assert CHAINS * chain <= comparisons <= 15 * small[name][1], name + " may sort and bisect, but no more"
        assert syncs <= CHAINS * chain / 100, name
        assert peak_kib - small[name][3] <= passes * CHAINS * chain, name + " may keep 1 KiB per point and pass, but no maps or records"
