"""Tests the code blocks of the guide that the argument names, on the cluster KHO_CLUSTER.

A step is one request to the cluster. The tests interrupt a recipe before each of its steps in turn.
"""

import contextlib
import itertools
import json
import re
import sys
import types
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import kho

guide = types.ModuleType("guide")
exec("\n".join(re.findall(r"^```python\n(.*?)^```$", Path(sys.argv.pop()).read_text(), re.M | re.S)), vars(guide))
numbers = itertools.count()


class Crash(BaseException):
    pass


def crash():
    raise Crash


def succeeds(call, *arguments):
    """Returns False if the recipe refuses, or loses a race."""
    try:
        call(*arguments)
        return True
    except (ValueError, kho.ChangedError):
        return False


class Recipes(unittest.TestCase):
    def setUp(self):
        self.client, self.other = (self.enterContext(kho.connect()) for _ in range(2))

    def citizen(self, value="{}"):
        name = "citizen%d" % next(numbers)
        self.other.put("citizens", name, value)
        return name

    def field(self, citizen, name):
        return json.loads(self.other.get("citizens", citizen)).get(name)

    @contextlib.contextmanager
    def interrupted(self, step, action):
        """Runs `action` before that step of self.client, counted from 0."""
        steps, run = itertools.count(), self.client._run

        def counted(call):
            if next(steps) == step:
                action()
            return run(call)

        with mock.patch.object(self.client, "_run", counted), contextlib.suppress(Crash):
            yield
        self.assertGreater(next(steps), step, "the recipe has this step")

    def release_email(self, client, email):
        guide.release(client, "email", email, "emails", email)

    def test_a_crash_leaves_at_most_a_stale_claim_which_can_be_released(self):
        for step in range(4):
            an, binh = self.citizen(), self.citizen()
            with self.interrupted(step, crash):
                guide.set_email(self.client, an, an)
            self.assertEqual(self.other.get("emails", an), an.encode() if step == 3 else None)
            self.assertIsNone(guide.find_email(self.other, an))
            if step == 3:
                self.assertFalse(succeeds(guide.set_email, self.other, binh, an))
            self.release_email(self.other, an)
            guide.set_email(self.other, binh, an)
            self.assertEqual(guide.find_email(self.other, an), binh.encode())
            self.assertFalse(succeeds(self.release_email, self.other, an))

    def test_of_two_claims_the_earlier_one_wins(self):
        for step in range(4):
            an, binh = self.citizen(), self.citizen()
            with self.interrupted(step, lambda: succeeds(guide.set_email, self.other, binh, an)):
                self.assertEqual(succeeds(guide.set_email, self.client, an, an), step == 3)
            self.assertEqual([self.field(an, "email"), self.field(binh, "email")],
                             [an, None] if step == 3 else [None, an])

    def test_a_slow_writer_cannot_use_a_released_claim(self):
        for step in range(4):
            an, binh = self.citizen(), self.citizen()

            def take_over():
                self.release_email(self.other, an)
                guide.set_email(self.other, binh, an)

            with self.interrupted(step, take_over):
                self.assertFalse(succeeds(guide.set_email, self.client, an, an))
            self.assertEqual([self.field(an, "email"), self.field(binh, "email")], [None, an])

    def test_a_slow_or_crashed_release_keeps_a_claim_that_is_used_again(self):
        for step, crashes in itertools.product(range(4), (False, True)):
            an = self.citizen()
            guide.set_email(self.other, an, an)
            guide.set_email(self.other, an, an + "-new")
            with self.interrupted(step, crash if crashes else lambda: guide.set_email(self.other, an, an)):
                self.assertFalse(succeeds(self.release_email, self.client, an))
            self.assertEqual(self.other.get("emails", an), an.encode())
            self.assertEqual(guide.find_email(self.other, an), None if crashes else an.encode())

    def test_setting_each_value_again_restores_the_claims_and_finds_duplicates(self):
        an, binh = (self.citizen('{"email": "restored"}') for _ in range(2))
        self.assertIsNone(guide.find_email(self.client, "restored"))
        self.assertEqual([succeeds(guide.set_email, self.client, name, "restored") for name in (an, binh)],
                         [True, False])
        self.assertEqual(guide.find_email(self.client, "restored"), an.encode())

    def test_a_look_up_finds_exactly_the_current_holders(self):
        an, binh, chi = self.citizen(), self.citizen(), self.citizen()
        for name in an, binh, chi:
            guide.set_phone(self.other, name, "024")
        guide.set_phone(self.other, chi, "0241")
        for step in range(4):
            with self.interrupted(step, crash):
                guide.set_phone(self.client, self.citizen(), "024")
        self.assertEqual(guide.find_phone(self.client, "024"), sorted([an.encode(), binh.encode()]))
        for step in range(4):
            name = self.citizen()
            with self.interrupted(step, lambda: guide.release(self.other, "phone", name, "phones", f"{name}/{name}")):
                guide.set_phone(self.client, name, name)
            self.assertEqual(guide.find_phone(self.client, name), [name.encode()])

    def test_a_crash_loses_no_version(self):
        for step in range(3):
            an = self.citizen("0")
            with self.interrupted(step, crash):
                guide.replace(self.client, an, "lost")
            self.assertEqual(guide.history(self.other, an, 9), [b"0"] if step == 2 else [])
            for value in "123":
                guide.replace(self.other, an, value)
            self.assertEqual(guide.history(self.other, an, 9), [b"2", b"1", b"0"])
            self.assertEqual(guide.history(self.other, an, 2), [b"2", b"1"])

    def test_an_overtaken_writer_archives_the_other_version(self):
        for step in range(3):
            an = self.citizen("0")
            with self.interrupted(step, lambda: guide.replace(self.other, an, "fast")):
                guide.replace(self.client, an, "slow")
            self.assertEqual(guide.history(self.other, an, 9), [b"fast", b"0"])

    def test_of_many_concurrent_claims_one_wins(self):
        names = [self.citizen() for _ in range(8)]

        def claim(name, client):
            # On a busy key, the outcome of a write may stay unknown.
            with contextlib.suppress(ValueError, kho.InDoubtError):
                guide.set_email(client, name, "wanted")

        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(claim, names, itertools.cycle((self.client, self.other))))
        self.assertEqual([name.encode() for name in names if self.field(name, "email")],
                         [guide.find_email(self.client, "wanted")])


unittest.main()
