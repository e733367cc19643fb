"""Tests the plugin on green threads, as nova-compute ran until 2025. A thread that never yields blocks all others."""
import eventlet

eventlet.monkey_patch()

import os
import tempfile
import unittest

from nova.image import glance

from tests import test_with_nova as common


class GreenTest(unittest.TestCase):
    def test_concurrent_downloads_stay_isolated_and_yield_to_other_green_threads(self):
        ticks = []

        def tick():
            while True:
                ticks.append(1)
                eventlet.sleep(0)

        directory = tempfile.TemporaryDirectory(dir=os.environ['QUARRY_TEST_DIR'])
        self.addCleanup(directory.cleanup)
        common.monitors.MonitorHandler(None)
        ticker = eventlet.spawn(tick)
        self.addCleanup(ticker.kill)

        def download(item):
            index, (image, source) = item
            path = os.path.join(directory.name, str(index))
            glance.API().download(common.make_context(), image, dest_path=path)
            return common.read_bytes(source) == common.read_bytes(path)

        with self.assertLogs('quarry_nova', 'INFO') as logs:
            matches = list(eventlet.GreenPool(4).imap(download, enumerate(list(common.IMAGES.items()) * 2)))
        self.assertEqual([True] * 2 * len(common.IMAGES), matches)
        self.assertEqual(len(matches), sum('Quarry wrote image' in line for line in logs.output))
        self.assertGreater(len(ticks), 20)
