"""The fixtures and options of the tests that run real processes (system/ and bindings/)."""

import contextlib
import ctypes
import errno
import gc
import os
import re
import signal
import sys
import threading
import time
import types

import pytest

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "system", "lib"))

import harness  # noqa: E402
from clusters import Clusters  # noqa: E402
from host_relays import HostRelays  # noqa: E402
from stalls import stall_lock, stalling_replicas  # noqa: E402

# These directories have long files. If one of those began last, a single worker would finish the run alone.
RUN_FIRST = ("bindings/", "system/stateful/", "system/undo/", "system/upgrade/")


def pytest_addoption(parser):
    parser.addoption("--set", action="append", default=[], metavar="NAME=VALUE",
                     help="change a setting of a test, such as cycles=1000; its docstring lists them")
    parser.addoption("--stall", action="store_true", help="suspend one replica for 2.5 s now and then, to expose races")


def allows_uring():
    io_uring_setup = 425  # the same on all architectures
    ctypes.CDLL(None, use_errno=True).syscall(io_uring_setup, 0, None)
    return ctypes.get_errno() not in (errno.ENOSYS, errno.EPERM, errno.EACCES)


def pytest_configure(config):
    if not os.access(harness.NODE, os.X_OK):
        raise pytest.UsageError("%s does not exist; run tests/run, or set KHO_BIN to the directory "
                                "of the built programs" % harness.NODE)
    # Tests expect exact warnings, so only io_engine_test.py lets nodes warn about a fallback.
    if not allows_uring():
        os.environ["KHO_IO_ENGINE"] = "posix"
    # An interrupted run must still close its sandboxes. On a busy machine, xdist occasionally runs a
    # worker outside its main thread, where Python allows no handler.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.hookimpl(hookwrapper=True)
def pytest_collection():
    """Each worker compiles all test files. The garbage collector would take a third of that time."""
    gc.disable()
    yield
    gc.freeze()
    gc.enable()


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: not item.nodeid.startswith(RUN_FIRST))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Adds the logs of the nodes and the jobs to the report of a failure, and keeps the histories of its clients."""
    report = (yield).get_result()
    if report.when == "call":
        item.passed = report.passed
    if report.failed:
        for sandbox in harness.sandboxes:
            for data, log in sandbox.logs().items():
                report.sections.append(("log of " + data, log[-6000:]))
            for job in sandbox.jobs:
                if os.path.exists(job.log_path):
                    report.sections.append(("log of the job " + job.name, job.log()[-6000:]))
            if kept := sandbox.keep_histories():
                report.sections.append(("kept histories", "\n".join(kept)))


@pytest.fixture(scope="module", autouse=True)
def has_own_network():
    """Gives each file a network namespace, if that is allowed. Fixtures with the scope "session"
    that run between two files have the machine's network."""
    with open("/proc/self/ns/net", "rb") as original:
        entered = harness.enter_network_namespace()
        yield entered
        if entered:
            assert ctypes.CDLL(None).setns(original.fileno(), 0) == 0


@pytest.fixture
def own_network(has_own_network):
    """Skips a test that must not use the machine's network."""
    if not has_own_network:
        pytest.skip("creating a network namespace requires CAP_SYS_ADMIN")


@pytest.fixture(scope="module", autouse=True)
def module_sandbox(has_own_network, pytestconfig):
    """Owns what the fixtures with the scope "module" create."""
    with harness.Sandbox() as sandbox:
        with stalling_replicas() if pytestconfig.getoption("stall") else contextlib.nullcontext():
            yield
        sandbox.shut_down()


@pytest.fixture(autouse=True)
def sandbox(request, module_sandbox):
    """Owns what one test creates."""
    with harness.Sandbox() as sandbox:
        yield sandbox
        if getattr(request.node, "passed", False):
            sandbox.shut_down()


@pytest.fixture(scope="session")
def clusters():
    """The factory that builds every cluster."""
    return Clusters()


@pytest.fixture
def cluster(clusters):
    """Three local nodes with the collection `records`."""
    return clusters.local()


@pytest.fixture
def gateway(cluster):
    """An S3 gateway of `cluster` with the service's certificate. `gateway.s3` is a boto3 client."""
    from gateway import Gateway  # Only the tests of S3 need boto3.
    return Gateway(cluster)


@pytest.fixture
def host_relays(sandbox):
    """Lets the test's services use host relays. Name it before any fixture that starts a service."""
    return HostRelays()


@pytest.fixture(params=["own", "relayed"])
def client_mode(request, sandbox):
    """Runs a test with clients of their own, and again through a host relay. Returns true in that case."""
    return request.param == "relayed" and bool(request.getfixturevalue("host_relays"))


@pytest.fixture
def no_stalls():
    """Exempts a test from --stall, if what it checks is promised only while every node responds within two seconds."""
    with stall_lock:
        yield


@pytest.fixture
def one_day():
    """Keeps a short test away from midnight in UTC, when the audit archive begins a new volume."""
    left = -time.time() % 86400
    if left < 60:
        time.sleep(left)


@pytest.fixture(params=["uring", "posix"])
def io_engine(request, sandbox):
    """Runs a test once per I/O engine. Name it before any fixture that starts a node."""
    if request.param == "uring" and not allows_uring():
        pytest.skip("the variant for io_uring, which this machine does not allow")
    os.environ["KHO_IO_ENGINE"] = request.param
    yield request.param
    logs = "".join(sandbox.logs().values())
    if "serving on" in logs:
        assert set(re.findall(r"I/O engine: (\w+)", logs)) == {request.param}


@pytest.fixture(scope="session")
def settings(pytestconfig):
    """A function that takes a test's settings with their defaults, and applies --set to them."""
    def apply(**values):
        for setting in pytestconfig.getoption("set"):
            name, _, value = setting.partition("=")
            if name not in values:
                pytest.fail("--set %s: the settings of this test are %s" % (setting, ", ".join(values)))
            values[name] = type(values[name])(value)
        return types.SimpleNamespace(**values)
    return apply
