"""A C program that has used OpenSSL before libkho exits normally with an open client, and can close it at exit."""

import pytest

from harness import BIN, run

pytestmark = pytest.mark.unsanitized

LIBRARY = f"{BIN}/../lib/libkho.so.1"


@pytest.mark.parametrize("preloaded, openssl", [(LIBRARY, "usable"), ("", "freed")], ids=["linked", "dlopen"])
def test_exit_with_an_open_client(clusters, preloaded, openssl):
    cluster = clusters.loopback("a")
    environment = {"KHO_CLUSTER": cluster.seeds(), "LD_PRELOAD": preloaded, **cluster.as_service()}
    for delay_us in range(0, 5000, 200):
        assert run(f"{BIN}/exit_program", LIBRARY, str(delay_us), environment=environment).text == openssl + "\n"
