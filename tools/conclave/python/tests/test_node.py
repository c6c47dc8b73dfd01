# SPDX-License-Identifier: MIT OR Apache-2.0
"""Tests for conclave-local, or a quorate node that runs groupd and has joined the lockspace `apps`.

Both need deadlock detection.
"""

import asyncio
import os
import resource
import signal
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import conclave
from conclave import Barrier, Election, Lock, Lockspace, Mode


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
        if "CONCLAVE_LOCAL" not in os.environ:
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
            self.space.lock("d2").release()
            if (child := os.fork()) == 0:
                is_lost = guard.wait_lost(0)
                guard.release()
                del guard
                try:
                    self.space.lock("d2")
                except conclave.Forked:
                    os._exit(0 if is_lost else 1)
                finally:
                    os._exit(2)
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
            self.assertRaises(conclave.Timeout, election.campaign, "second", 0)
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

    def is_free(self, name):
        lock = Lock(self.space, name)
        if is_free := lock.acquire(blocking=False):
            lock.release()
        return is_free

    def test_threads_take_turns_in_one_lock_object(self):
        lock, tokens = Lock(self.space, "h"), []

        def work(_):
            with lock:
                tokens.append(lock.token())
                self.assertFalse(self.is_free("h"))
                tokens.append(lock.token())

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(20)))
        self.assertEqual(tokens, sorted(set(tokens)))
        with lock:
            self.assertRaises(conclave.Misuse, lock.__enter__)
            self.assertFalse(lock.acquire(timeout=0.1))
            self.assertRaises(conclave.Timeout, Lock(self.space, "h", timeout=0).__enter__)
        self.assertRaises(conclave.Misuse, lock.release)
        self.assertFalse(lock.locked())
        Lock(self.space, "unkept").acquire()
        self.assertFalse(Lock(self.space, "unkept").acquire(timeout=0.2))

    def test_an_early_release_gives_no_access_to_the_next_holder(self):
        lock = Lock(self.space, "u")
        with ThreadPoolExecutor(1) as pool:
            with self.assertRaises(conclave.Misuse), lock:
                lock.release()
                pool.submit(lock.acquire).result()
                self.assertTrue(lock.wait_lost(0))
            self.assertFalse(self.is_free("u"))
            pool.submit(lock.release).result()

    def test_a_cancelled_task_leaves_no_request(self):
        lock = Lock(self.space, "i")

        async def enter():
            async with lock:
                return lock.token()

        async def main():
            async with lock:
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(asyncio.create_task(enter()), 0.2)
                self.assertFalse(self.is_free("i"))
            return await asyncio.wait_for(asyncio.gather(enter(), enter()), 30)

        self.assertEqual(len(set(asyncio.run(main()))), 2)

    def test_a_guard_serves_one_block_and_warns_if_unused(self):
        with self.space.lock("j") as guard:
            self.assertRaises(conclave.Misuse, guard.__enter__)
            self.assertFalse(self.is_free("j"))
        with self.assertWarnsRegex(RuntimeWarning, "unused"):
            self.space.lock("j")
        with self.assertWarnsRegex(RuntimeWarning, "unused"):
            Election(self.space, "j").campaign("me")

    def test_a_short_timeout_does_not_refuse_a_free_lock(self):
        for number in range(20):
            timeout = number % 2 * 1e-6
            self.space.lock(f"k{number}", timeout=timeout).release()
            Election(self.space, f"k{number}").campaign("me", timeout).resign()
            with Lock(self.space, f"K{number}", timeout=timeout):
                pass

    def test_a_forked_worker_does_not_keep_a_dead_leader_in_office(self):
        script = """if True:
            import os, conclave
            with conclave.Election(conclave.Lockspace("apps"), "l").campaign("first"):
                if os.fork() == 0:
                    os.read(0, 1)
                    os._exit(0)
                os.kill(os.getpid(), 9)"""
        with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE) as leader:
            self.assertEqual(leader.wait(), -9)
            Election(self.space, "l").campaign("second", 30).resign()

    @unittest.skipUnless(os.geteuid() == 0, "it needs root")
    def test_a_lock_survives_a_chroot(self):
        script = "with Lock(Lockspace('apps'), 't') as lock: os.chroot('/usr'); lock.check()"
        head = "import os; from conclave import *\n"
        subprocess.run([sys.executable, "-c", head + script], check=True)

    def test_crossed_locks_are_a_deadlock(self):
        both = threading.Barrier(2)

        def cross(names):
            with Lock(self.space, names[0]):
                both.wait()
                try:
                    with Lock(self.space, names[1], timeout=60):
                        return "granted"
                except conclave.Deadlock:
                    return "deadlock"

        async def dispatch():
            await job.acquire_async()
            has_job.set()
            await job.acquire_async()
            job.release()

        # These waits are older than the cycle, so its search has seen them.
        passed_on, job, has_job = self.space.lock("o"), Lock(self.space, "v"), threading.Event()
        with ThreadPoolExecutor(4) as pool:
            dispatcher = pool.submit(asyncio.run, dispatch())
            has_job.wait()
            turn = pool.submit(lambda: self.space.lock("o").release())
            crossed = pool.map(cross, ["mn", "nm"])
            results = []
            threading.Thread(target=lambda: (results.extend(crossed), passed_on.release())).start()
            self.space.lock("o").release()
            job.release()
            turn.result()
            dispatcher.result()
        self.assertEqual(sorted(results), ["deadlock", "granted"])

    def test_locks_can_outnumber_descriptors(self):
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        self.addCleanup(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, limits[1]))
        guards = [self.space.lock(f"p{number}") for number in range(10_000)]
        self.assertFalse(self.is_free("p9999"))
        with ThreadPoolExecutor(1) as pool, open(os.devnull):
            waiter = pool.submit(lambda: self.space.lock("p9999", timeout=60).release())
            for guard in guards:
                guard.release()
            waiter.result()

    def test_only_a_crash_breaks_the_barrier(self):
        head = "import conclave, multiprocessing, sys, threading\n"
        head += "def work(): member = conclave.Barrier('q', 2); 1 / 0\n"
        head += "def keep(): sys.member = conclave.Barrier('q', 2); 1 / 0\n"
        crashes = [
            "threading.Thread(target=keep).start()",
            "member = conclave.Barrier('q', 2); 1 / 0",
            "work()",
            "threading.Thread(target=work).start()",
            "multiprocessing.get_context('fork').Process(target=work).start()",
            "with conclave.Barrier('q', 2): sys.exit(3)",
        ]
        finish = "\n def run(self): member = conclave.Barrier('q', 2)\nWorker().start()"
        exits = [
            "member = conclave.Barrier('q', 2)",
            "with conclave.Barrier('q', 2): sys.exit()",
            "class Worker(threading.Thread):" + finish,
            "class Worker(multiprocessing.get_context('fork').Process):" + finish,
        ]
        for script in crashes + exits:
            with self.subTest(script), Barrier("q", 2) as member:
                argv = [sys.executable, "-c", head + script]
                subprocess.run(argv, stderr=subprocess.DEVNULL, check=False)
                if script in crashes:
                    self.assertRaises(conclave.BarrierBroken, member.wait, 30)
                    continue
                with Barrier("q", 2) as other:
                    self.assertRaises(conclave.Timeout, other.wait, 0)
                    self.assertEqual(member.wait(30), 1)

    @unittest.skipUnless("CONCLAVE_LOCAL" in os.environ, "it needs conclave-local")
    def test_a_leader_outlasts_a_loss_of_quorum_within_its_grace(self):
        with Election(Lockspace("apps", grace=600), "r").campaign("me") as term:
            subprocess.run(["conclave-local", "lose-quorum"], check=True)
            try:
                self.assertRaises(conclave.NoQuorum, Lock(self.space, "s").acquire, False)
                self.assertFalse(term.wait_lost(0.2))
            finally:
                subprocess.run(["conclave-local", "restore-quorum"], check=True)


if __name__ == "__main__":
    unittest.main()
