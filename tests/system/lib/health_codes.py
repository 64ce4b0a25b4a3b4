"""The table of health codes, as the monitor gives it to the status page."""

import contextlib
import functools
import json
import urllib.request

from harness import KHO, start_subprocess, wait_for
from members import free_ports


@functools.cache
def script():
    """Returns codes.js. The monitor serves it without a cluster."""
    address, nowhere = ("127.0.0.1:%d" % port for port in free_ports(2))
    monitor = start_subprocess([KHO + "-agent", "monitor", "--listen", address, "--cluster", nowhere])
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def fetch():
        with contextlib.suppress(OSError), direct.open("http://%s/codes.js" % address) as response:
            return response.read().decode()

    text = wait_for("the monitor serves codes.js", fetch, 60)
    monitor.kill()
    return text


def table():
    return json.loads(script().removeprefix("const CODES = "))
