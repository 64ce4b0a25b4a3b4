"""bench/compare --s3 measures every case on the gateway, and leaves no files behind."""

import os

import pytest

from harness import BIN, ROOT, path, run

pytestmark = pytest.mark.slow


@pytest.mark.unsanitized
def test_every_case_has_a_rate():
    os.mkdir(path("scratch"))
    report = run(ROOT + "/bench/compare", "--s3", "--no-install", "--build", os.path.dirname(BIN),
                 "--only", "kho", "--against", os.path.dirname(BIN),
                 "--rounds", "1", "--seconds", "0.2", "--json", environment={"TMPDIR": path("scratch")},
                 within=280).json()
    rates = report["medians"]["kho"]
    assert list(rates) == ["put 4 KiB", "get 4 KiB", "put 64 MiB", "get 64 MiB"] and min(rates.values()) > 0
    assert report["cpu_ms_per_mib"]["kho-other"]["put 64 MiB"] > 0
    assert os.listdir(path("scratch")) == []
