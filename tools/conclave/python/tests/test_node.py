# SPDX-License-Identifier: MIT OR Apache-2.0
"""Tests for a quorate node that runs groupd and has joined the lockspace `apps`."""

import os
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor

import conclave
from conclave import Barrier, Election, Lockspace, Mode


class Node(unittest.TestCase):
    def setUp(self):
        self.space = Lockspace("apps")

    def test_locks_exclude_and_tokens_grow(self):
        with self.space.lock("a") as guard:
            first = guard.token()
            self.assertRaises(conclave.WouldBlock, self.space.lock, b"a", blocking=False)
            self.assertRaises(conclave.Timeout, self.space.lock, "a", timeout=0.2)
        self.assertRaises(conclave.Misuse, guard.__enter__)
        with self.assertRaises(KeyError), self.space.lock("a") as guard:
            self.assertGreater(guard.token(), first)
            raise KeyError
        shared = Mode.PROTECTED_READ
        with self.space.lock("a", shared, timeout=30), self.space.lock("a", shared) as reader:
            self.assertRaises(conclave.Misuse, reader.token)

    def test_bad_input_has_typed_errors(self):
        self.assertRaisesRegex(conclave.NoLockspace, "dlm_tool join", Lockspace, "other")
        self.assertRaises(conclave.InvalidArgument, self.space.lock, "x" * 65)
        self.assertRaises(conclave.InvalidArgument, self.space.lock, "b", timeout=-1)
        self.assertRaises(conclave.InvalidArgument, Barrier, "x" * 999, 2)
        self.assertRaises(conclave.InvalidArgument, Barrier, "b", 0)
        self.space.lock("b", timeout=1e300).release()

    def test_a_signal_withdraws_the_request(self):
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        with self.space.lock("c"), self.assertRaises(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            self.space.lock("c")
        self.space.lock("c", timeout=30).release()

    def test_a_child_neither_holds_nor_releases_the_lock(self):
        with self.space.lock("d") as guard:
            if (child := os.fork()) == 0:
                is_lost = guard.wait_lost(0)
                guard.release()
                del guard
                os._exit(0 if is_lost else 1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertRaises(conclave.WouldBlock, self.space.lock, "d", blocking=False)

    def test_a_release_wakes_a_watching_thread(self):
        with ThreadPoolExecutor() as pool, self.space.lock("e") as guard:
            lost = pool.submit(guard.wait_lost, 30)
            self.assertFalse(guard.wait_lost(0.2))
        self.assertTrue(lost.result())

    def test_observers_follow_the_leader(self):
        election = Election(self.space, "f")
        with election.campaign("first") as term:
            leader = election.wait_changed(None)
            self.assertEqual((leader.id, leader.token), ("first", term.token))
            self.assertRaises(conclave.Timeout, election.campaign, "second", 0.2)
        self.assertIsNone(election.wait_changed(leader, 30))
        self.assertIsNone(election.leader())

    def test_an_exception_breaks_the_barrier(self):
        with Barrier("g", 2) as first:
            self.assertRaises(conclave.InvalidArgument, Barrier, "g", 3)
            self.assertRaises(conclave.Timeout, first.wait, 0.2)
            with self.assertRaises(KeyError), Barrier("g", 2) as second:
                self.assertEqual((second.wait(), first.wait()), (1, 1))
                raise KeyError
            self.assertRaises(conclave.BarrierBroken, first.wait, 30)


if __name__ == "__main__":
    unittest.main()
