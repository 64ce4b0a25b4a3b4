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
    def interrupted(self, step, action, check=lambda: None):
        """Runs `action` before that step of self.client, counted from 0, and `check` before each later one."""
        steps, run = itertools.count(), self.client._run

        def counted(call):
            if (number := next(steps)) == step:
                action()
            elif number > step:
                check()
            return run(call)

        with mock.patch.object(self.client, "_run", counted), contextlib.suppress(Crash):
            yield
        self.assertGreater(next(steps), step, "the recipe has this step")

    def claim(self, client, citizen, email):
        return succeeds(guide.set_field, client, citizen, "email", email)

    def owners(self, email):
        return guide.find(self.other, "email", email)

    def history(self, citizen):
        return list(guide.history(self.other, citizen))

    def test_a_crash_leaves_at_most_a_stale_claim_which_blocks_nobody(self):
        for step in range(4):
            an, binh = self.citizen(), self.citizen()
            with self.interrupted(step, crash):
                self.claim(self.client, an, an)
            self.assertEqual(guide.claimants(self.other, "email", an), [an] if step >= 2 else [])
            self.assertEqual(self.owners(an), [])
            self.assertTrue(self.claim(self.other, binh, an))
            self.assertEqual(guide.claimants(self.other, "email", an), [binh])
            self.assertFalse(succeeds(guide.release, self.other, binh, "email", an))

    def test_a_slow_writer_loses_to_one_that_has_finished(self):
        for step in range(4):
            an, binh = self.citizen(), self.citizen()
            with self.interrupted(step, lambda: self.claim(self.other, binh, an)):
                self.assertFalse(self.claim(self.client, an, an))
            self.assertEqual([self.field(an, "email"), self.field(binh, "email")], [None, an])
            self.assertEqual(self.owners(an), [binh])

    def test_a_slow_or_crashed_release_keeps_a_claim_that_is_used_again(self):
        for step, crashes in itertools.product(range(4), (False, True)):
            an = self.citizen()
            self.claim(self.other, an, an)
            self.claim(self.other, an, an + "-new")
            with self.interrupted(step, crash if crashes else lambda: self.claim(self.other, an, an)):
                self.assertFalse(succeeds(guide.release, self.client, an, "email", an))
            self.assertEqual(guide.claimants(self.other, "email", an), [an])
            self.assertEqual(self.owners(an), [] if crashes else [an])

    def test_setting_each_value_again_restores_the_claims_and_finds_duplicates(self):
        an, binh = (self.citizen('{"email": "restored"}') for _ in range(2))
        self.assertEqual(self.owners("restored"), [])
        self.assertEqual([self.claim(self.client, name, "restored") for name in (an, binh)], [True, False])
        self.claim(self.client, binh, "resolved")
        self.assertEqual(self.owners("restored"), [an])

    def test_a_look_up_finds_exactly_the_current_holders(self):
        an, binh, chi = self.citizen(), self.citizen(), self.citizen()
        for name in an, binh, chi:
            guide.set_field(self.other, name, "phone", "024")
        guide.set_field(self.other, chi, "phone", "0241")
        for step in range(3):
            with self.interrupted(step, crash):
                guide.set_field(self.client, self.citizen(), "phone", "024")
        self.assertEqual(guide.find(self.client, "phone", "024"), sorted([an, binh]))
        for step in range(3):
            name = self.citizen()
            with self.interrupted(step, lambda: guide.release(self.other, name, "phone", name)):
                guide.set_field(self.client, name, "phone", name)
            self.assertEqual(guide.find(self.client, "phone", name), [name])

    def test_a_crash_loses_no_version(self):
        for step in range(6):
            an = self.citizen("0")
            with self.interrupted(step, crash):
                guide.replace(self.client, an, "lost")
            self.assertEqual(self.history(an), [b"0"] if step == 5 else [])
            for value in "123":
                guide.replace(self.other, an, value)
            self.assertEqual(self.history(an), [b"2", b"1", b"0"])

    def test_an_overtaken_writer_archives_the_other_version(self):
        for step in range(6):
            an = self.citizen("0")
            with self.interrupted(step, lambda: guide.replace(self.other, an, "fast")):
                guide.replace(self.client, an, "slow")
            self.assertEqual(self.history(an), [b"fast", b"0"])

    def erase(self, citizen):
        """Erases a citizen who has claimed their own name as an address."""
        self.other.erase("citizens", [citizen])
        self.other.erase_groups("history", [citizen])
        self.other.erase("emails", [f"{citizen}/{citizen}"])

    def test_erasing_a_released_claim_keeps_that_of_the_new_owner(self):
        an, binh, chi = self.citizen(), self.citizen(), self.citizen()
        for name, email in (an, an), (an, an + "-new"), (binh, an):
            self.assertTrue(self.claim(self.client, name, email))
        self.erase(an)
        self.assertFalse(self.claim(self.client, chi, an))
        self.assertEqual(self.owners(an), [binh])

    def test_a_slow_writer_leaves_no_claim_of_an_erased_citizen(self):
        for step in range(4):
            an = self.citizen()
            with self.interrupted(step, lambda: self.erase(an)), self.assertRaises(KeyError):
                self.claim(self.client, an, an)
            self.assertEqual((self.other.get("citizens", an), guide.claimants(self.other, "email", an)), (None, []))

    def test_a_slow_writer_never_archives_an_erased_value(self):
        for step in range(6):
            an = self.citizen("secret")
            with self.interrupted(step, lambda: self.erase(an), lambda: self.assertEqual(self.history(an), [])):
                self.assertRaises(KeyError, guide.replace, self.client, an, "new")
            self.assertIsNone(self.other.get("citizens", an))
            self.assertEqual([entry for page in self.other.list("history", group=an) for entry in page], [])

    def test_of_many_concurrent_claims_one_wins(self):
        names = [self.citizen() for _ in range(8)]

        def claim(name, client):
            # On a busy key, the outcome of a write may stay unknown. Setting a field again is harmless.
            while True:
                with contextlib.suppress(kho.InDoubtError):
                    return self.claim(client, name, "wanted")

        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(claim, names, itertools.cycle((self.client, self.other))))
        winner, = [name for name in names if self.field(name, "email")]
        self.assertEqual(self.owners("wanted"), [winner])


unittest.main()
