"""Tests of the package and the notes app. scripts/mobile-python starts their cluster."""

import os
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import appender

from thermocline_mobile import Conflict, EvictedError, FullError, OfflineError, Remote, Store, StoreError

ENDPOINT = os.environ["MOBILE_TEST_ENDPOINT"]
NOTES = Path(__file__).resolve().parents[3] / "examples/mobile/notes.py"


class StoreTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.phone, self.laptop = Path(directory.name, "phone"), Path(directory.name, "laptop")
        self.user = Path(directory.name).name
        self.prefix = f"users/{self.user}/"
        self.remote = Remote(ENDPOINT)

    def put_from_laptop(self, key: str, value: bytes) -> None:
        with Store(self.laptop, self.prefix) as laptop:
            laptop.put(key, value)
            laptop.sync(self.remote)

    def test_offline_writes_survive_reopening_and_reach_another_device(self) -> None:
        with socket.socket() as not_listening, Store(self.phone, self.prefix) as phone:
            not_listening.bind(("127.0.0.1", 0))
            phone.write([("é", b"\xff"), (b"empty", ""), ("gone", None)])
            with self.assertRaises(OfflineError):
                phone.sync(Remote(f"127.0.0.1:{not_listening.getsockname()[1]}"))
        with Store(self.phone, self.prefix) as phone, Store(self.laptop, self.prefix) as laptop:
            self.assertEqual((phone.statistics().queued, phone.statistics().synced_at_ms), (3, None))
            self.assertEqual(phone.sync(self.remote).pushed, 3)
            self.assertTrue(laptop.sync(self.remote).resynced)
            self.assertEqual(laptop.scan(), [(b"empty", b""), ("é".encode(), b"\xff")])

    def test_a_callback_can_use_the_store_and_its_exception_keeps_the_write(self) -> None:
        seen = []

        def merge(conflict: Conflict) -> str:
            seen.append((conflict, phone.get(conflict.key)))
            if len(seen) == 1:
                raise KeyError("first attempt")
            return "both"

        self.put_from_laptop("k", b"theirs")
        with Store(self.phone, self.prefix, on_conflict=merge) as phone:
            phone.put("k", "mine")
            self.assertRaises(KeyError, phone.sync, self.remote)
            self.assertEqual((phone.sync(self.remote).conflicts, phone.get("k")), (1, b"both"))
            self.assertEqual(seen, 2 * [(Conflict(b"k", None, False, b"mine", b"theirs"), b"mine")])
            [entry] = phone.conflicts()
            self.assertEqual((entry.outcome, entry.local, entry.server), ("merged", b"mine", b"theirs"))
            self.assertEqual([phone.dismiss(entry.id), phone.dismiss(entry.id)], [True, False])

    def test_an_evicted_key_is_not_absent(self) -> None:
        self.put_from_laptop("photo", bytes(2000))
        with Store(self.phone, self.prefix, max_bytes=1000) as phone:
            phone.sync(self.remote)
            self.assertRaises(EvictedError, phone.get, "photo")
            self.assertEqual((phone.scan(), phone.fetch("photo", self.remote)), ([(b"photo", None)], bytes(2000)))
            self.assertRaises(FullError, phone.put, "video", bytes(2000))

    def test_misuse_raises_an_error_that_names_the_cause(self) -> None:
        self.assertRaisesRegex(ValueError, "on_conflict", Store, self.phone, "p", on_conflict="newest")
        self.assertRaisesRegex(ValueError, "prefix", Store, self.phone, "")
        self.assertRaisesRegex(ValueError, "timeout", Remote, ENDPOINT, timeout=-1)
        self.assertRaisesRegex(ValueError, "together", Remote, ENDPOINT, user="ada")
        self.assertRaisesRegex(StoreError, "laptop", Remote, ENDPOINT, ca_file=self.laptop)
        with Store(self.phone, "p") as phone:
            self.assertRaisesRegex(TypeError, "bytes or str, not int", phone.put, "k", 1)
            self.assertRaisesRegex(StoreError, "already open", Store, self.phone, "p")
        self.assertRaisesRegex(StoreError, "closed", phone.get, "k")

    def test_sigkill_loses_and_duplicates_no_write(self) -> None:
        acknowledged = set()
        for run in range(12):
            path = (self.phone, self.laptop)[run % 2]
            command = [sys.executable, appender.__file__, str(path), self.prefix, ENDPOINT, str(run * 10**6)]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as child:
                assert child.stdout
                acknowledged |= {child.stdout.readline().strip() for _ in range(2 + 3 * run)}
                child.kill()
        for path in (self.phone, self.laptop):
            with Store(path, self.prefix, on_conflict=appender.merge) as store:
                self.assertEqual(store.sync(self.remote).queued, 0)
                stored = (store.get("log") or b"").split()
        self.assertEqual(len(stored), len(set(stored)))
        self.assertEqual(acknowledged - set(stored), set())

    def test_the_notes_app_merges_the_edits_of_two_devices(self) -> None:
        def notes(path: Path, *arguments: str) -> str:
            options = ["--file", str(path), "--user", self.user, "--endpoint", ENDPOINT]
            return subprocess.check_output([sys.executable, NOTES, *options, *arguments], text=True)

        notes(self.phone, "add", "shopping", "tea")
        notes(self.laptop, "add", "shopping", "milk\x1b")
        notes(self.phone, "sync")
        self.assertIn("shopping: merged", notes(self.laptop, "sync"))
        notes(self.phone, "sync")
        self.assertEqual(notes(self.phone, "show", "shopping"), "tea\nmilk\\x1b\n")
        self.assertEqual(notes(self.phone, "list"), "shopping\n")
        notes(self.phone, "delete", "shopping")
        self.assertEqual(notes(self.phone, "list"), "")
