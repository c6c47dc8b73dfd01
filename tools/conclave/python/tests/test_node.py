# SPDX-License-Identifier: MIT OR Apache-2.0
"""Tests for conclave-local, or a quorate node that runs groupd and has joined the lockspace `apps`.

Both need deadlock detection.
"""

import asyncio
import contextlib
import gc
import importlib.util
import inspect
import itertools
import os
import resource
import signal
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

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

    def test_tokens_belong_to_one_acquisition(self):
        lock = Lock(self.space, "w")
        with ThreadPoolExecutor(1) as second, ThreadPoolExecutor(1) as helper:
            with lock as held:
                tokens = [helper.submit(held.token).result(), lock.token()]
            second.submit(lock.acquire).result()
            self.assertGreater(second.submit(lock.token).result(), max(tokens))
            for call in held.check, held.token, held.release:
                self.assertRaises(conclave.Misuse, call)
            self.assertRaises(conclave.Misuse, helper.submit(held.token).result)
            self.assertTrue(held.wait_lost(0))
        lock.release()
        with held:
            held.check()

    def assert_usable(self, lock):
        lock.check()
        self.assertGreater(lock.token(), 0)
        self.assertFalse(lock.wait_lost(0))

    def test_a_lock_serves_a_caller_that_has_asked_for_it_before(self):
        lock = Lock(self.space, "pool")
        with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
            for holder, user in (one, other), (other, one):
                holder.submit(lock.acquire).result()
                user.submit(self.assert_usable, lock).result()
                self.assertFalse(lock.acquire(blocking=False))
                self.assert_usable(lock)
                lock.release()
            with lock as held:
                one.submit(self.assert_usable, held).result()

        async def main():
            async with lock:
                pass
            await asyncio.create_task(lock.acquire_async())
            self.assert_usable(lock)
            lock.release()

        asyncio.run(main())
        self.assertRaises(conclave.Misuse, lock.token)
        self.assertTrue(lock.wait_lost(0))

    def test_jobs_of_an_executor_share_a_lock_with_a_block(self):
        lock = Lock(self.space, "readers", Mode.PROTECTED_READ)

        async def main():
            asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
            async with lock as held:
                await asyncio.to_thread(lock.acquire)
                self.assertFalse(await asyncio.to_thread(lock.wait_lost, 0))
                with ThreadPoolExecutor(1) as stranger:
                    self.assertRaises(conclave.Misuse, stranger.submit(lock.check).result)
                    await asyncio.to_thread(lock.release)
                    await asyncio.to_thread(lock.acquire)
                    stranger.submit(lock.release).result()
                held.check()

        asyncio.run(main())
        self.assertTrue(self.is_free("readers"))

    def test_no_token_comes_from_the_block_of_another_caller(self):
        lock = Lock(self.space, "job")

        def block():
            with lock:
                lock.token()

        with ThreadPoolExecutor(1) as former:
            former.submit(block).result()
            with lock as held:
                self.assertRaises(conclave.Misuse, former.submit(lock.token).result)
                former.submit(held.token).result()
                former.submit(lock.check).result()
                self.assertFalse(former.submit(lock.wait_lost, 0).result())

    def test_a_task_that_outlasts_its_parents_block_gets_no_token(self):
        lock = Lock(self.space, "x")

        async def main():
            async with lock as held:
                await asyncio.to_thread(held.token)
                late = asyncio.create_task(ask(held, is_next := asyncio.Event()))
            await lock.acquire_async()
            await asyncio.create_task(lock.token_async())
            is_next.set()
            with self.assertRaises(conclave.Misuse):
                await late
            unstarted = asyncio.create_task(lock.release_async())
            unstarted.cancel()
            await asyncio.wait([unstarted])
            await lock.release_async()

        async def ask(held, is_next):
            await is_next.wait()
            return await held.token_async()

        asyncio.run(main())
        self.assertTrue(self.is_free("x") and inspect.iscoroutinefunction(lock.acquire_async))

    def test_a_cancellation_does_not_replace_the_exception_of_a_block(self):
        async def main():
            async with Lock(self.space, "I"):
                asyncio.current_task().cancel()
                raise KeyError

        self.assertRaises(KeyError, asyncio.run, main())
        self.space.lock("I", timeout=30).release()

    def test_a_block_can_change_threads(self):
        @contextlib.contextmanager
        def dependency(lock):
            with lock as held:
                yield held

        with ThreadPoolExecutor(1) as pool:
            lock = Lock(self.space, "y", timeout=0.1)
            first, second = dependency(lock), dependency(lock)
            pool.submit(first.__enter__).result()
            self.assertRaises(conclave.Timeout, pool.submit(second.__enter__).result)
            lock.release()
            with lock:
                self.assertRaises(conclave.Misuse, first.__exit__, None, None, None)
                self.assertRaises(conclave.Misuse, dependency(lock).__enter__)
                lock.check()

            lock = Lock(self.space, "y", Mode.PROTECTED_READ)
            blocks = [dependency(lock) for _ in range(3)]
            held = [pool.submit(it.__enter__).result() for it in blocks]
            for count, block in enumerate(blocks, 1):
                block.__exit__(None, None, None)
                self.assertEqual([it.wait_lost(0) for it in held].count(False), 3 - count)
                self.assertTrue(held[count - 1].wait_lost(0))
        self.assertTrue(self.is_free("y"))

    def test_an_exception_at_any_instruction_of_the_library_leaks_no_lock(self):
        lock = Lock(self.space, "z")

        def trace(frame, event, _):
            nonlocal left
            if not frame.f_globals["__name__"].startswith("conclave"):
                return None
            frame.f_trace_opcodes = True
            if (left := left - 1) == -1:
                raise KeyError
            return trace

        def in_thread():
            with lock:
                pass

        async def in_task():
            async with lock:
                pass

        for run in in_thread, lambda: asyncio.run(in_task()):
            for count in itertools.count():
                left, is_raised = count, False
                sys.settrace(trace)
                try:
                    run()
                except KeyError:
                    is_raised = True
                finally:
                    sys.settrace(None)
                self.assertFalse(lock.locked())
                self.space.lock("z", timeout=30).release()
                if left >= 0:
                    break
                self.assertTrue(is_raised or run is not in_thread)
            self.assertGreater(count, 10)

    def test_a_release_has_taken_effect_when_it_returns(self):
        # Another opening has its own worker, so nothing orders the two but the release's wait.
        lock, other = Lock(self.space, "A"), Lock(Lockspace("apps"), "A")
        for _ in range(500):
            with lock:
                pass
            self.assertTrue(other.acquire(blocking=False))
            other.release()

    def test_a_grant_wakes_its_task_without_a_timer(self):
        class Loop(asyncio.SelectorEventLoop):
            def call_later(self, delay, *rest, **keywords):
                return super().call_later(3600 if delay > 0.1 else delay, *rest, **keywords)

        lock, inside = Lock(self.space, "B"), []

        async def work():
            async with lock:
                inside.append(None)
                await asyncio.sleep(0)
                self.assertEqual([inside.pop()], [None, *inside])

        async def main():
            tasks = [asyncio.create_task(work()) for _ in range(200)]
            asyncio.get_running_loop().call_at(loop.time() + 60, loop.stop)
            await asyncio.gather(*tasks)

        # Most of the requests then share one file.
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        self.addCleanup(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (len(os.listdir("/dev/fd")) + 100, limits[1]))
        with contextlib.closing(loop := Loop()):
            loop.run_until_complete(main())

    def test_an_abandoned_task_withdraws_its_request(self):
        async def enter():
            async with Lock(self.space, "C"):
                pass

        with self.space.lock("C"):
            with contextlib.closing(loop := asyncio.new_event_loop()):
                loop.set_exception_handler(lambda *_: None)
                loop.create_task(enter())
                loop.run_until_complete(asyncio.sleep(0))
            gc.collect()
        self.space.lock("C", timeout=30).release()

    def test_elections_barriers_and_guards_have_async_forms(self):
        async def main():
            election = Election(self.space, "D")
            async with await election.campaign_async("first") as term:
                leader = await election.wait_changed_async(None)
                self.assertEqual(len({leader, await election.leader_async()}), 1)
                lost = asyncio.create_task(term.wait_lost_async())
                second = asyncio.create_task(election.campaign_async("second"))
                self.assertFalse(await term.wait_lost_async(0.1))
            self.assertTrue(await lost)
            self.assertGreater((await second).token, leader.token)
            await second.result().resign_async()
            self.assertIsNone(await election.leader_async())
            async with await self.space.lock_async("D") as guard:
                self.assertLess(await guard.token_async(), await guard.token_async())
                with self.assertRaises(conclave.Timeout):
                    await self.space.lock_async("D", timeout=0.3)
            async with Barrier("D", 2) as one:
                with self.assertRaises(KeyError):
                    async with Barrier("D", 2) as two:
                        rounds = await asyncio.gather(one.wait_async(), two.wait_async())
                        self.assertEqual(rounds, [1, 1])
                        raise KeyError
                with self.assertRaises(conclave.BarrierBroken):
                    await one.wait_async(30)

        asyncio.run(asyncio.wait_for(main(), 60))

    def test_a_lock_from_before_a_fork_works_in_the_child(self):
        lock, election = Lock(self.space, "E"), Election(self.space, "E")
        with lock:
            token = lock.token()
            if (child := os.fork()) == 0:
                try:
                    self.assertFalse(lock.locked())
                    self.assertRaises(conclave.Forked, lock.check)
                    for _ in range(2):
                        lock.release()
                    with lock, election.campaign("child"):
                        os._exit(0 if lock.token() > token else 1)
                finally:
                    os._exit(2)
        self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_a_lock_has_subclasses_and_serves_a_condition(self):
        class Named(Lock):
            def __init__(self, name, *, space):
                super().__init__(space, name.upper())

        lock = Named("f", space=self.space)
        with ThreadPoolExecutor(1) as pool, (condition := threading.Condition(lock)):
            pool.submit(lambda: (lock.acquire(1), condition.notify(), lock.release()))
            self.assertTrue(condition.wait(30))
            lock.check()
        with lock as held:
            held.note = 1
            self.assertEqual((type(held), held, lock.note), (Named, lock, 1))

    def test_held_serves_helpers_and_a_copy_does_so_only_in_its_block(self):
        def help_with(method, *arguments):
            with ThreadPoolExecutor(1) as pool:
                return pool.submit(method, *arguments).result()

        copied = [{}, {"acquire": lambda it, **keywords: Lock.acquire(it, **keywords)}]
        itself = [{"__slots__": ["slot"]}, {"__del__": lambda _: None}]
        itself.append({"__enter__": lambda it: Lock.__enter__(it) and it})
        # To the library, this is a plain acquisition, and no block.
        plain = {"__enter__": lambda it: it.acquire() and it}
        itself.append(plain)
        copied.append({"__exit__": lambda it, *exception: Lock.__exit__(it, *exception)})
        for members in [None, *copied, *itself]:
            lock = (Lock if members is None else type("Sub", (Lock,), members))(self.space, "late")
            with self.subTest(members):
                with lock as held:
                    held.release()
                    held.acquire()
                    held.token()
                    if held is lock and members is not plain:
                        self.assertRaises(conclave.Misuse, help_with, held.token)
                        help_with(held.check)
                    else:
                        help_with(self.assert_usable, held)
                self.assertEqual(held is lock, members in itself)
                if held is not lock:
                    with lock:
                        self.assertRaises(conclave.Misuse, help_with, held.token)
                lock.acquire()
                help_with(self.assert_usable, lock)
                lock.release()

    def test_a_block_follows_the_grant_whatever_a_subclass_reports(self):
        def subclass(**members):
            return type("Sub", (Lock,), members)(self.space, "sub")

        with self.assertRaises(conclave.Misuse), subclass(acquire=lambda *_, **__: True):
            self.fail("the block runs without the lock")
        with subclass(acquire=lambda it, timeout: Lock.acquire(it) and None) as held:
            held.check()
        with ThreadPoolExecutor(1) as pool:
            lock = subclass(acquire=lambda it, timeout: pool.submit(Lock.acquire, it).result())
            with lock as held:
                held.check()

        class Releasing(Lock):
            def __exit__(self, *_):
                self.release()

        lock = Releasing(self.space, "sub")
        with lock as held:
            held.check()
        self.assertTrue(lock.acquire(blocking=False))
        self.addCleanup(lock.release)
        self.assertRaises(conclave.Misuse, held.token)

    def test_with_calls_the_acquire_of_a_subclass(self):
        calls = []

        class Logged(Lock):
            def acquire(self, blocking=True, timeout=None):
                calls.append(timeout)
                return super().acquire(blocking, timeout)

            async def acquire_async(self, blocking=True, timeout=None):
                calls.append("async")
                return await super().acquire_async(blocking, timeout)

        async def in_a_task():
            async with lock as held:
                held.check()

        lock = Logged(self.space, "logged", timeout=0.5)
        asyncio.run(in_a_task())
        with ThreadPoolExecutor(1) as pool:
            with self.assertRaises(conclave.Misuse), lock:
                self.assertRaises(conclave.Timeout, pool.submit(lock.__enter__).result)
                lock.release()
                self.assertTrue(pool.submit(lock.acquire).result())
            # The end of the block has not released the other thread's lock.
            pool.submit(lock.release).result()
        self.assertEqual(calls, ["async", 0.5, 0.5, None])

    def test_with_calls_a_patched_acquire(self):
        lock = Lock(self.space, "patched", timeout=1)

        async def in_a_task():
            async with lock:
                pass

        for target in lock, Lock:
            with mock.patch.object(target, "acquire", return_value=False) as acquire:
                self.assertRaises(conclave.Timeout, lock.__enter__)
            acquire.assert_called_once_with(timeout=1)
            with mock.patch.object(target, "acquire_async", return_value=False):
                self.assertRaises(conclave.Timeout, asyncio.run, in_a_task())
        with mock.patch.object(lock, "acquire", wraps=lock.acquire) as acquire, lock as held:
            held.check()
        acquire.assert_called_once()

    def test_async_with_calls_an_exit_that_serves_both_forms(self):
        def logged(name):
            return lambda lock, *rest: calls.append(name) or getattr(Lock, name)(lock, *rest)

        async def in_a_task(lock):
            async with lock:
                pass

        for overridden, expected in [
            (["__exit__"], ["__exit__"]),
            (["__exit__", "__aexit__"], ["__aexit__"]),
            (["__enter__", "__exit__"], []),
            (["__enter__", "__aenter__", "__exit__"], ["__aenter__", "__exit__"]),
        ]:
            calls = []
            subclass = type("Sub", (Lock,), {name: logged(name) for name in overridden})
            asyncio.run(in_a_task(subclass(self.space, "exit")))
            self.assertEqual(calls, expected)
            self.assertTrue(self.is_free("exit"))

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "it needs gevent")
    def test_greenlets_take_turns(self):
        script = """if True:
            from gevent import monkey; monkey.patch_all()
            import conclave, gevent, os, resource
            resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 2048))
            files = [os.dup(2) for _ in range(1100)]
            lock = conclave.Lock(conclave.Lockspace("apps"), "G", timeout=30)
            def work():
                with lock:
                    gevent.sleep(0.01)
                    return lock.token()
            done = gevent.joinall([gevent.spawn(work) for _ in range(5)], raise_error=True)
            assert len({it.value for it in done}) == 5"""
        subprocess.run([sys.executable, "-c", script], check=True)

    def test_a_guard_serves_one_block_and_warns_if_unused(self):
        with self.space.lock("j") as guard:
            self.assertRaises(conclave.Misuse, guard.__enter__)
            self.assertFalse(self.is_free("j"))
        with self.assertWarnsRegex(RuntimeWarning, "unused"):
            self.space.lock("j")
        with self.assertWarnsRegex(RuntimeWarning, "unused"):
            Election(self.space, "j").campaign("me")
        with self.assertWarnsRegex(RuntimeWarning, "resigned"):
            self.assertIsNotNone(Election(self.space, "j").campaign("me").token)
        with self.assertWarnsRegex(RuntimeWarning, "released"):
            self.space.lock("j").token()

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
        guards = [self.space.lock(f"p{number}") for number in range(2000)]
        self.assertFalse(self.is_free("p1999"))
        with ThreadPoolExecutor(1) as pool, open(os.devnull):
            waiter = pool.submit(lambda: self.space.lock("p1999", timeout=60).release())
            for guard in reversed(guards):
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

    @unittest.skipUnless("CONCLAVE_LOCAL" in os.environ, "it needs conclave-local")
    def test_other_tasks_run_while_a_token_waits_for_quorum(self):
        async def main():
            async with Lock(Lockspace("apps", grace=600), "H") as held:
                subprocess.run(["conclave-local", "lose-quorum"], check=True)  # noqa: ASYNC221
                token = asyncio.create_task(held.token_async())
                done, _ = await asyncio.wait([token], timeout=0.2)
                subprocess.run(["conclave-local", "restore-quorum"], check=True)  # noqa: ASYNC221
                self.assertFalse(done)
                self.assertGreater(await token, 0)

        asyncio.run(main())


if __name__ == "__main__":
    unittest.main()
