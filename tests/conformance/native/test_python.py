"""What only the Python client has. `RINGMASTER_ENDPOINTS` names a node."""

import array
import asyncio
import builtins
import collections
import enum
import gc
import logging
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import islice
from unittest import mock

from ringmaster_client import AsyncClient, Client, LockHeldError, LockLostError, RingError
from ringmaster_client._workers import Workers

PATIENCE = 60
logging.disable()


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.02)


def fork(function):
    if pid := os.fork():
        return pid
    try:
        function()
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        os._exit(1)


class Synchronous(unittest.TestCase):
    def setUp(self):
        self.ring, self.key = self.enterContext(Client()), self.id()

    def test_bad_input_is_refused_with_its_reason(self):
        ring, key = self.ring, self.key
        for error, reason, call in [
            (ValueError, "host:port", lambda: Client("localhost")),
            (ValueError, "host:port", lambda: Client("ftp://localhost:8081")),
            (ValueError, "host:port", lambda: Client("localhost:8081/api/v1")),
            (ValueError, "at least one", lambda: Client([])),
            (TypeError, "cafile", lambda: Client(cafile="ca.crt")),
            (ValueError, "CA file", lambda: Client(ca_file=__file__)),
            (ValueError, "one token", lambda: Client("https://localhost", token="a\r\nb")),
            (TypeError, "str", lambda: ring.get(b"key")),
            (ValueError, "empty", lambda: ring.watch_key("")),
            (TypeError, "returned None", lambda: ring.update(key, lambda items: items.append(1), default=[])),
            (TypeError, "set", lambda: ring.put(key, {1})),
            (ValueError, "JSON", lambda: ring.put(key, [float("nan")])),
            (ValueError, "too large", lambda: ring.put(key, "v" * (7 << 20))),
            (ValueError, "header", lambda: ring.put(key, 1, if_match="a\r\nb")),
            (RingError, "if-match", lambda: ring.put(key, 1, if_match="")),
            (TypeError, "list of keys", lambda: ring.get_many(key)),
            (ValueError, "empty", lambda: ring.get_many([key, ""])),
            (ValueError, "linger", lambda: ring.live_map(key, linger=-1)),
            (TypeError, "seconds", lambda: ring.lock(key, ttl="30s")),
            (ValueError, "at least 1", lambda: ring.register(key, 1, ttl=0)),
        ]:
            with self.subTest(reason), self.assertRaisesRegex(error, reason):
                call()
        self.assertIsNone(ring.get(key))

    def test_values_and_durations_have_python_types(self):
        self.assertGreater(self.ring.put(self.key, [2**70], ttl=timedelta(hours=1)).ttl, 3000)
        self.assertEqual(self.ring.get(self.key).value, [2**70])
        largest = os.urandom(1 << 20)
        self.ring.put(self.key, largest)
        self.assertEqual(self.ring.get(self.key).value, largest)
        with self.assertRaises(RingError) as caught:
            self.ring.put(self.key, largest * 4)
        self.assertEqual((caught.exception.code, caught.exception.outcome), ("TOO_LARGE", "none"))

    def test_each_builtin_type_is_kept_or_refused(self):
        same = [None, True, 2**70, 0.1, "é", [1], {"a": {}}, b"a", bytearray(b"a"), memoryview(b"abc")[::2]]
        same += [collections.OrderedDict(a=1), collections.defaultdict(list, a=[]), collections.Counter("a")]
        same += [enum.IntEnum("Number", "ONE").ONE, enum.StrEnum("Word", "a").a]
        converted = [((1, 2), [1, 2]), ({1: 0, None: 0, False: 0}, {"1": 0, "null": 0, "false": 0})]
        converted += [(collections.namedtuple("Point", "x")(1), [1])]
        refused = [{1}, frozenset(), 1j, range(2), slice(1), object(), int, ..., NotImplemented, KeyError("a")]
        refused += [enumerate("a"), filter(None, "a"), map(str, "a"), reversed("a"), zip("a", strict=True)]
        refused += [property(), classmethod(len), staticmethod(len), super(), len, {}.keys(), (n for n in [1])]
        refused += [float("inf"), "\ud83d", [b"a"], {(1,): 0}, {1: 0, "1": 1}, [{"a": {True: 0, "true": 1}}]]
        refused += [Decimal(1), datetime.now(UTC), collections.deque([1]), array.array("i", [1])]
        for value, stored in [(value, value) for value in same] + converted:
            with self.subTest(value):
                self.ring.put(self.key, value)
                self.assertEqual(self.ring.get(self.key).value, stored)
        for value in refused:
            with self.subTest(repr(value)), self.assertRaises((TypeError, ValueError)):
                self.ring.put(self.key, value)
        classes = {item for name, item in vars(builtins).items() if isinstance(item, type) and name[0] != "_"}
        missing = classes - {type(value) for value in same + refused + [value for value, _ in converted]}
        self.assertEqual([item for item in missing if not issubclass(item, BaseException)], [])

    def test_if_match_none_is_refused_unless_the_key_must_be_absent(self):
        ring, key = self.ring, self.key
        ring.put(key, 1, ttl=600, if_match=None, if_absent=True)
        for call in [
            lambda: ring.put(key, 2, if_match=None),
            lambda: ring.renew(key, 600, if_match=None),
            lambda: ring.delete(key, if_match=None),
        ]:
            self.assertRaisesRegex(TypeError, "if_absent", call)
        self.assertEqual(ring.get(key).value, 1)

    def test_an_exception_of_a_signal_handler_passes_through_a_call(self):
        class Deadline(TimeoutError):
            pass

        def expire(*_):
            raise Deadline

        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, expire))
        with socket.create_server(("127.0.0.1", 0)) as silent:
            for scheme in ("http", "https"):
                ring = Client(f"{scheme}://127.0.0.1:{silent.getsockname()[1]}", timeout=3, retry_for=0)
                for call in (ring.get, ring.delete, lambda key, ring=ring: ring.lock(key, ttl=30, timeout=3)):
                    with self.subTest(scheme=scheme, call=call), self.assertRaises(Deadline):
                        signal.setitimer(signal.ITIMER_REAL, 0.05)
                        call("a")
        events = self.ring.watch_key(self.key)
        with self.assertRaises(Deadline):
            for event in islice(events, 8):
                if event.type == "synced":
                    signal.setitimer(signal.ITIMER_REAL, 0.05)

    def test_a_thread_that_dies_is_reported(self):
        ring, key = self.ring, self.key
        live, lock = ring.live_map(f"{key}/"), ring.lock(f"{key}.lock", ttl=30)
        registration = ring.register(f"{key}.own", 1, ttl=3)
        with mock.patch("ringmaster_client._keys.renew", side_effect=MemoryError):
            eventually(lambda: "died" in str(registration.error))
            with self.assertRaisesRegex(LockLostError, "died"), lock:
                lock.wait_lost(PATIENCE)
        with mock.patch("ringmaster_client._map_state.MapState.apply", side_effect=MemoryError):
            ring.put(f"{key}/a", 1)
            eventually(lambda: live.error and isinstance(live.error.__cause__, MemoryError))
            self.assertRaisesRegex(RingError, "died", ring.live_map, key)

    def test_a_map_has_each_change_and_its_snapshots_have_none(self):
        ring, expected, choices = self.ring, {}, random.Random(1)
        live, snapshots = ring.live_map(f"{self.key}/"), []
        for value in range(200):
            key = f"{self.key}/{choices.randrange(60)}"
            if choices.random() < 0.3:
                ring.delete(key)
                expected.pop(key, None)
            else:
                ring.put(key, value)
                expected[key] = value
            eventually(lambda key=key: live.get(key) == expected.get(key))
            self.assertEqual((len(live), key in live), (len(expected), key in expected))
            if value % 20 == 0:
                snapshots.append((live.snapshot(), expected.copy()))
        for snapshot, entries in snapshots:
            self.assertEqual(snapshot, entries)

    def test_a_map_becomes_a_dict_of_one_state_while_its_keys_change(self):
        ring, keys = self.ring, [f"{self.key}/a", f"{self.key}/b"]
        for key in keys:
            ring.put(key, 1)
        live = ring.live_map(f"{self.key}/")

        def change(frame, event, listed):
            """The keys change between the two steps of `dict`."""
            if event == "return" and frame.f_code is type(live).keys.__code__:
                sys.setprofile(None)
                ring.put(first := next(iter(listed)), 2)
                ring.delete(keys[first == keys[0]])
                eventually(lambda: list(live.values()) == [2])

        sys.setprofile(change)
        self.assertEqual(dict(live), dict.fromkeys(keys, 1))
        self.assertEqual(list({**live}.values()), [2])

    def test_a_loop_over_the_keys_of_a_map_gets_their_current_values(self):
        self.ring.put(key := f"{self.key}/a", 1)
        live = self.ring.live_map(f"{self.key}/")
        (listed,) = live.keys()
        self.ring.put(key, 2)
        with ThreadPoolExecutor() as pool:
            pool.submit(eventually, lambda: live[key] == 2).result()
        self.assertEqual(live[listed], 2)

    def test_an_update_may_wait_for_another_of_its_key(self):
        def change(value):
            if value == 0:
                self.ring.update(self.key, lambda _: 10)
            return value + 1

        self.assertEqual(self.ring.update(self.key, change, default=0), 11)

    def test_python_withdraws_an_interrupted_claim_before_it_exits(self):
        program = f"""
import signal, ringmaster_client
from ringmaster_client._transport import Transport
receive = Transport.receive
def interrupt(transport, exchange, seconds):
    response = receive(transport, exchange, seconds)
    if exchange.request.method == "POST":
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.raise_signal(signal.SIGINT)
    return response
Transport.receive = interrupt
ringmaster_client.Client().lock({self.key!r}, ttl=600)
"""
        ended = subprocess.run([sys.executable, "-Bc", program], timeout=PATIENCE, capture_output=True)
        self.assertIn(b"KeyboardInterrupt", ended.stderr)
        self.assertIsNone(self.ring.get(self.key))

    def test_a_process_waits_for_the_releases_of_a_close_in_another_thread(self):
        program = f"""
import contextlib, threading, ringmaster_client
ring = ringmaster_client.Client()
ring.register({self.key!r} + "/own", 1, ttl=600), ring.lock({self.key!r} + "/lock", ttl=600)
with contextlib.suppress(ringmaster_client.ClosedError):
    for event in ring.watch("none/"):
        if event.type == "synced":
            threading.Thread(target=ring.close, daemon=True).start()
"""
        subprocess.run([sys.executable, "-Bc", program], check=True, timeout=PATIENCE, capture_output=True)
        self.assertEqual(list(self.ring.list(self.key)), [])

    def test_threads_and_forks_get_their_own_values(self):
        def read_own(number):
            self.ring.put(f"{self.key}/{number}", number)
            for _ in range(100):
                self.assertEqual(self.ring.get(f"{self.key}/{number}").value, number)

        read_own(0)
        children = [fork(lambda number=number: read_own(number)) for number in (1, 2, 3)]
        with ThreadPoolExecutor() as threads:
            list(threads.map(read_own, (4, 5, 6)))
        self.assertEqual([os.waitpid(child, 0)[1] for child in children], [0, 0, 0])

    def test_a_child_follows_the_map_but_has_neither_lock_nor_registration(self):
        ring, key = self.ring, self.key
        live = ring.live_map(f"{key}/")
        lock, registration = ring.lock(f"{key}.lock", ttl=600), ring.register(f"{key}.own", 1, ttl=600)

        def child():
            self.assertFalse(lock.held())
            lock.release()
            registration.close()
            ring.put(f"{key}/a", 1)
            eventually(lambda: live == {f"{key}/a": 1})
            ring.close()

        self.assertEqual(os.waitpid(fork(child), 0)[1], 0)
        self.assertTrue(lock.held() and ring.get(f"{key}.lock") and ring.get(f"{key}.own"))
        ring.put(f"{key}/a", 2)
        eventually(lambda: live == {f"{key}/a": 2})

    def test_parent_and_child_each_get_all_events_of_a_watch(self):
        events = self.ring.watch_key(self.key)
        next(event for event in events if event.type == "synced")
        self.ring.put(self.key, 1)

        def sees_the_write():
            self.assertIn("put", (event.type for event in islice(events, 8)))

        self.assertEqual(os.waitpid(fork(sees_the_write), 0)[1], 0)
        sees_the_write()

    def test_a_with_block_releases_its_lock_and_reports_a_loss(self):
        with self.assertRaises(ZeroDivisionError), self.ring.lock(self.key, ttl=600, holder="me") as lock:
            self.assertFalse(lock.wait_lost(0.01))
            with self.assertRaisesRegex(LockHeldError, "held by me"), Client() as other:
                other.lock(self.key, ttl=600, timeout=0)
            with self.assertRaisesRegex(LockHeldError, "earlier caller"):
                self.ring.lock(self.key, ttl=600, timeout=0.1)
            raise ZeroDivisionError
        self.assertFalse(lock.held() or self.ring.get(self.key))
        with self.assertRaises(LockLostError), self.ring.lock(self.key, ttl=3) as lock:
            self.ring.delete(self.key)
            self.assertTrue(lock.wait_lost(PATIENCE))

    def test_close_ends_everything(self):
        ring, before = Client(), set(threading.enumerate())
        ring.lock(f"{self.key}/lock", ttl=600)
        ring.register(f"{self.key}/own", 1, ttl=600)
        ring.live_map(self.key)
        events = ring.watch(f"{self.key}.idle")
        next(events)
        with ThreadPoolExecutor() as threads:
            watcher = threads.submit(list, events)
            ring.close()
            self.assertRegex(str(watcher.exception(PATIENCE)), "closed")
        self.assertEqual(list(self.ring.list(self.key)), [])
        eventually(lambda: set(threading.enumerate()) <= before)
        self.assertRaisesRegex(RingError, "closed", ring.get, self.key)

    def test_python_exits_with_an_open_lock_map_and_watch(self):
        program = f"""
import asyncio, ringmaster_client
async def main():
    ring = ringmaster_client.AsyncClient()
    await ring.lock({self.key!r}, ttl=600)
    await ring.live_map("idle")
    async def watch():
        async for _ in ring.watch("idle"):
            started.set()
    started = asyncio.Event()
    task = asyncio.create_task(watch())
    await started.wait()
asyncio.new_event_loop().run_until_complete(main())
"""
        subprocess.run([sys.executable, "-Bc", program], check=True, timeout=PATIENCE, capture_output=True)


class Asynchronous(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.ring, self.key = await self.enterAsyncContext(AsyncClient()), self.id()

    async def test_a_blocked_event_loop_stops_no_renewal(self):
        with Client() as other:
            async with self.ring.lock(self.key, ttl=12) as lock:
                fence = other.renew(self.key, 1).fence
                expires = time.monotonic() + other.get(self.key).ttl
                eventually(lambda: time.monotonic() + other.get(self.key).ttl > expires + 1)
                self.assertTrue(lock.held() and lock.fence < fence)
            self.assertIsNone(other.get(self.key))

    async def test_a_cancelled_task_releases_its_lock_and_registration(self):
        started = asyncio.Event()

        async def work():
            async with self.ring.register(f"{self.key}/own", 1, ttl=600), self.ring.lock(self.key, ttl=600) as lock:
                started.set()
                await lock.wait_lost()

        task = asyncio.create_task(work())
        await started.wait()
        task.cancel()
        await asyncio.wait([task])
        self.assertEqual([key async for key in self.ring.list(self.key)], [])

    async def test_a_lock_that_is_granted_to_a_cancelled_task_is_released(self):
        with Client() as ring:
            granted, cancelled = threading.Event(), threading.Event()

            def acquire():
                lock = ring.lock(self.key, ttl=600)
                granted.set()
                cancelled.wait()
                return lock

            task = asyncio.create_task(Workers(1).open(acquire))
            await asyncio.to_thread(granted.wait)
            task.cancel()
            await asyncio.wait([task])
            cancelled.set()
            eventually(lambda: ring.get(self.key) is None)

    async def test_more_calls_than_threads_may_wait_for_each_other(self):
        async def change(value):
            await self.ring.get(self.key)
            return value + 1

        updates = [self.ring.update(f"{self.key}/{number}", change, default=number) for number in range(200)]
        self.assertEqual(await asyncio.wait_for(asyncio.gather(*updates), PATIENCE), list(range(1, 201)))

    async def test_one_opening_serves_one_block_at_a_time(self):
        opening = self.ring.lock(self.key, ttl=12)
        async with opening as first:
            pass
        with self.assertRaises(LockLostError):
            async with opening as second:
                self.assertGreater(second.fence, first.fence)
                await self.ring.delete(self.key)
                with self.assertRaisesRegex(RuntimeError, "another"):
                    await opening.__aenter__()
                self.assertIsNone(await self.ring.get(self.key))

    async def test_a_missing_await_is_reported(self):
        for call in (lambda: self.ring.lock(self.key, ttl=600), lambda: self.ring.register(self.key, 1, ttl=600)):
            self.assertWarnsRegex(RuntimeWarning, "never awaited", call)

    async def test_a_map_is_a_coroutine_and_a_context_manager(self):
        for opening in (self.ring.live_map(self.key), await asyncio.create_task(self.ring.live_map(self.key))):
            async with opening as live:
                self.assertEqual(dict(live), {})
            self.assertTrue(live._is_closed)

    async def test_callers_of_a_lock_wait_without_threads(self):
        async with self.ring.lock(self.key, ttl=600):
            before = threading.active_count()
            callers = [asyncio.create_task(self.ring.lock(self.key, ttl=600)) for _ in range(100)]
            await self.ring.get(self.key)
            self.assertLess(threading.active_count(), before + 10)
            for caller in callers:
                caller.cancel()
            await asyncio.wait(callers)
        await asyncio.wait_for(self.ring.lock(self.key, ttl=600), PATIENCE)

    async def test_a_watch_ends_when_it_is_closed_or_dropped(self):
        events = self.ring.watch_key(self.key)
        await anext(events)
        await events.aclose()
        self.assertEqual([event async for event in events], [])

        events = self.ring.watch_key(self.key)
        with self.assertRaises(TimeoutError):
            while True:
                await asyncio.wait_for(anext(events), 0.2)
        scope = events._scope
        del events
        await asyncio.to_thread(eventually, lambda: gc.collect() is not None and scope.cancelled)


unittest.main()
