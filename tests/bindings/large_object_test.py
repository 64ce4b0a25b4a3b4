"""A large object goes from S3 through each binding and back in bounded memory, while a node is killed.

--set mib=N changes its size from 1 GiB.
"""

import os
import re
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from conformance import Driver
from gateway import Gateway
from harness import say, wait_for

pytestmark = pytest.mark.slow

MIB, PART_MIB, BUFFERS_MIB_MAX = 1 << 20, 16, 128


def figure(pid, file, name):
    return int(re.search(rf"^{name}:\s*(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.M)[1])


def upload(s3, mib):
    """Stores parts in which no two chunks are equal, and returns their checksum."""
    target, noise, parts, crc = {"Bucket": "scans", "Key": "from-s3"}, os.urandom(PART_MIB * MIB), [], 0
    target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
    for number in range(1, mib // PART_MIB + 1):
        body = noise[number:] + noise[:number]
        crc = zlib.crc32(body, crc)
        parts.append({"PartNumber": number, "ETag": s3.upload_part(**target, PartNumber=number, Body=body)["ETag"]})
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
    return crc


@pytest.mark.unsanitized
@pytest.mark.timeout(1200)
def test_a_large_object_passes_through_a_binding_while_a_node_dies(script, clusters, settings):
    mib = settings(mib=1024).mib
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "scans", "--objects")
    cluster.admit("scans")
    s3 = Gateway(cluster).client(s3={"payload_signing_enabled": False})
    sent = upload(s3, mib)

    driver = Driver("copier", "bindings", script, "driver", KHO_CERTS=cluster.service)
    assert driver.exchange(["open", cluster.seeds()]) == [["ok"]]
    pid, victim = driver.program.process.pid, cluster.pid("b")
    idle_kib, read_before = figure(pid, "status", "VmRSS"), figure(victim, "io", "read_bytes")
    with ThreadPoolExecutor() as pool:
        copy = pool.submit(driver.exchange, ["copy_object", b"scans".hex(), b"from-s3".hex(), b"to-s3".hex()])
        wait_for("progress", lambda: copy.done() or figure(victim, "io", "read_bytes") > read_before + mib * MIB // 32, 120)
        cluster.kill("b")
        assert not copy.done(), copy.result()
        assert copy.result() == [["ok"]]
    buffers_mib = (figure(pid, "status", "VmHWM") - idle_kib) // 1024
    say(f"copying {mib} MiB took {buffers_mib} MiB of memory")
    assert buffers_mib < BUFFERS_MIB_MAX

    got, crc = s3.get_object(Bucket="scans", Key="to-s3"), 0
    for piece in got["Body"].iter_chunks(MIB):
        crc = zlib.crc32(piece, crc)
    assert (got["ContentLength"], crc) == (mib * MIB, sent)
