"""The conformance suite finds the mistakes that a binding is likely to make. Each driver here is
the C driver with one deliberate mistake, and must fail the case that is meant to find it."""

import unicodedata

import pytest

from conformance import C_DRIVER, Driver, run_suite
from harness import say

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]


def cuts_values_at_zero(send, command):
    if command[0] == "put":
        command[3] = bytes.fromhex(command[3].strip("-")).split(b"\0")[0].hex() or "-"
    return send(command)


def normalises_keys(send, command):
    if command[0] == "get":
        key = bytes.fromhex(command[2].strip("-")).decode(errors="surrogateescape")
        command[2] = unicodedata.normalize("NFC", key).encode(errors="surrogateescape").hex() or "-"
    return send(command)


def loses_a_listed_record(send, command):
    lines = send(command)
    return lines[1:] if command[0] == "list" and len(lines) > 50 else lines


def drops_the_detail(send, command):
    *lines, final = send(command)
    return [*lines, [word for word in final if word != "node"]]


def never_retries(send, command):
    *lines, final = send(command)
    return [*lines, final[:2] + ["0"] + final[3:] if final[0] == "error" else final]


def hides_doubt_after_cancelling(send, command):
    lines = send(command)
    return [["error", "ECANCELED", "0", "8", "cancelled"]] if command[0] == "cancel" else lines


def resolves_without_the_token(send, command):
    return send(command[1:5] if command[:2] == ["resolve", "put"] else command)


MISTAKES = {
    cuts_values_at_zero: "keys and values are arbitrary bytes",
    normalises_keys: "Vietnamese text is not normalised",
    loses_a_listed_record: "list and scan return each record once",
    drops_the_detail: "calls fail after two nodes are killed, and name them",
    never_retries: "a deadline ends a call",
    hides_doubt_after_cancelling:
        "a write that was sent is in doubt after its deadline or cancellation",
    resolves_without_the_token:
        "resolving applies a write only once, and never overwrites a later write",
}


class WrongDriver(Driver):
    def __init__(self, mistake):
        super().__init__(mistake.__name__, "c", C_DRIVER)
        self.mistake = mistake

    def exchange(self, fields):
        return self.mistake(super().exchange, list(fields))


@pytest.fixture(scope="module")
def failures(clusters):
    return run_suite(clusters, [WrongDriver(mistake) for mistake in MISTAKES], large=False)


@pytest.mark.parametrize("mistake", MISTAKES)
def test_suite_finds_the_mistake(failures, mistake):
    case = MISTAKES[mistake]
    reasons = {failure.driver: failure.reason for failure in failures if failure.case == case}
    assert mistake.__name__ in reasons, f"'{case}' fails for the driver {mistake.__name__}"
    assert len(reasons) < len(MISTAKES), f"'{case}' passes for drivers without that mistake"
    say(f"{mistake.__name__}: {reasons[mistake.__name__]}")
