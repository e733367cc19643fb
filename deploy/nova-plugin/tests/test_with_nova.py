"""Tests the plugin with Nova's own image code, a real Glance and a real daemon.

Environment variables:
    QUARRY_TEST_GLANCE   Glance's URL
    QUARRY_TEST_IMAGES   comma-separated `image ID=path to the image data` pairs
    QUARRY_TEST_DIR      a directory for downloads
    QUARRY_NOVA_GATEWAY  the gateway's address
"""
import contextlib
import io
import os
import tempfile
import time
import unittest
from unittest import mock
from urllib import parse

from keystoneauth1 import token_endpoint
import nova.conf
from nova import context as nova_context
from nova import exception
from nova import objects
from nova.compute import monitors
from nova.image import glance
from nova import service_auth
from stevedore import driver
from stevedore import extension

from quarry_nova import fetch
from quarry_nova import gateway
from quarry_nova.errors import QuarryError

CONF = nova.conf.CONF
CONF.set_override('endpoint_override', os.environ['QUARRY_TEST_GLANCE'], 'glance')
objects.register_all()
IMAGES = dict(pair.split('=', 1) for pair in os.environ['QUARRY_TEST_IMAGES'].split(','))
SUCCESS_LOG = 'Quarry wrote image %s to %s in'


def make_context():
    return nova_context.RequestContext(user_id='u', project_id='p', auth_token='a-token', roles=['member'])


def read_bytes(path):
    with open(path, 'rb') as file:
        return file.read()


class WithNovaTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory(dir=os.environ['QUARRY_TEST_DIR'])
        self.addCleanup(directory.cleanup)
        self.path = os.path.join(directory.name, 'image.part')
        self.image, self.source = next(iter(IMAGES.items()))
        # Load the plugin the way nova-compute does at startup, in ResourceTracker.__init__.
        monitors.MonitorHandler(None)

    def assertDownloadedByPlugin(self, lines):
        self.assertRegex(lines[-1], SUCCESS_LOG % (self.image, self.path))
        self.assertEqual(read_bytes(self.source), read_bytes(self.path))

    def assertFallsBackToGlance(self):
        """Asserts that Nova downloads the image from Glance, as it would without the plugin."""
        with self.assertNoLogs('quarry_nova', 'INFO'):
            glance.API().download(make_context(), self.image, dest_path=self.path)
        self.assertEqual(read_bytes(self.source), read_bytes(self.path))

    def test_nova_compute_loads_it_and_downloads_with_it(self):
        with self.assertLogs('quarry_nova', 'INFO') as logs:
            glance.API().download(make_context(), self.image, dest_path=self.path)
        self.assertDownloadedByPlugin(logs.output)

    def test_asks_for_no_prepared_file_if_the_user_requires_a_trusted_signature(self):
        certs = objects.TrustedCerts(ids=['a-certificate'])
        with mock.patch.object(fetch, 'fetch_image', wraps=fetch.fetch_image) as fetch_image:
            with self.assertRaisesRegex(Exception, '[Ss]ignature'):
                glance.API().download(make_context(), self.image, dest_path=self.path, trusted_certs=certs)
        self.assertFalse(fetch_image.call_args.kwargs['accepts_raw'])

    def test_leaves_downloads_into_a_file_object_to_nova(self):
        with open(self.path, 'wb') as file:
            glance.GlanceImageServiceV2().download(make_context(), self.image, data=file)
        self.assertEqual(read_bytes(self.source), read_bytes(self.path))

    @mock.patch.dict(os.environ, QUARRY_NOVA_GATEWAY='127.0.0.1:1')
    def test_falls_back_to_glance_promptly_when_the_daemon_is_down(self):
        started = time.time()
        self.assertFallsBackToGlance()
        self.assertLess(time.time() - started, 5)

    def test_falls_back_to_glance_when_the_data_is_corrupt(self):
        @contextlib.contextmanager
        def open_corrupt_data(*args):
            data = bytearray(read_bytes(self.source))
            data[-1] ^= 1
            yield io.BytesIO(data)

        with mock.patch.object(gateway, 'open_data', open_corrupt_data):
            with self.assertRaisesRegex(QuarryError, 'does not match its hash'):
                fetch.fetch_image(make_context(), self.image, self.path)
            self.assertFalse(os.path.exists(self.path))
            self.assertFallsBackToGlance()

    def test_a_missing_image_still_raises_image_not_found(self):
        with self.assertRaises(exception.ImageNotFound):
            glance.API().download(make_context(), '00000000-0000-4000-8000-000000000000', dest_path=self.path)
        self.assertFalse(os.path.exists(self.path))

    def test_the_gateway_returns_404_for_an_image_unknown_to_glance(self):
        with self.assertRaisesRegex(QuarryError, 'HTTP 404'):
            fetch.fetch_image(make_context(), '00000000-0000-4000-8000-000000000000', self.path)

    def test_sends_the_service_token_when_nova_is_configured_to(self):
        self.assertEqual({'X-Auth-Token', 'X-OpenStack-Request-ID'}, set(gateway.request_headers(make_context())))
        CONF.set_override('send_service_user_token', True, 'service_user')
        self.addCleanup(CONF.clear_override, 'send_service_user_token', 'service_user')
        self.addCleanup(service_auth.reset_globals)
        service_auth._SERVICE_AUTH = token_endpoint.Token('http://127.0.0.1/', 'service-token')
        context = make_context()
        self.assertEqual({'X-Auth-Token': 'a-token', 'X-Service-Token': 'service-token',
                          'X-OpenStack-Request-ID': context.global_id}, gateway.request_headers(context))

    def test_ussuri_and_earlier_load_the_plugin_through_its_entry_point(self):
        # Reproduces what nova.image.download.load_transfer_modules and GlanceImageServiceV2 did in those releases.
        namespace = 'nova.image.download.modules'
        self.assertIn('quarry', extension.ExtensionManager(namespace).names())
        module = driver.DriverManager(namespace=namespace, name='quarry', invoke_on_load=False).driver
        self.assertEqual(['file', 'filesystem'], module.get_schemes())
        url = glance.GlanceImageServiceV2().show(make_context(), self.image, include_locations=True)['direct_url']
        for find in (module.get_download_handler, module.get_download_hander):
            with self.assertLogs('quarry_nova', 'INFO') as logs:
                find().download(make_context(), parse.urlparse(url), self.path, {})
            self.assertDownloadedByPlugin(logs.output)
            os.unlink(self.path)
