"""Tests the real plugin against a scripted gateway that sends corrupt data, stalls or disconnects."""
import hashlib
import http.server
import json
import os
import resource
import tempfile
import threading
import unittest
from unittest import mock
from urllib import parse

from nova import context as nova_context

from quarry_nova import config
from quarry_nova import fetch
from quarry_nova import transfer
from quarry_nova.errors import QuarryError

IMAGE = '8f1c6c1e-0f1d-4c39-9d5d-6d1f2a3b4c5d'
TOKEN = 'gAAAA-nobody-may-see-this'
MIB = 1 << 20
DATA = b'an image' * 1000
CHUNKED = b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n'
LAST_CHUNK = b'0\r\n\r\n'


def ok_response(body):
    return b'HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n' % len(body) + body


def metadata_response(data, **changes):
    metadata = {'size': len(data), 'os_hash_algo': 'sha512', 'os_hash_value': hashlib.sha512(data).hexdigest()}
    return ok_response(json.dumps(dict(metadata, **changes)).encode())


# The gateway sends this metadata if it has planned a prepared file.
WITHOUT_HASH = ok_response(json.dumps({'size': len(DATA)}).encode())


def make_context(token=TOKEN):
    return nova_context.RequestContext(user_id='u', project_id='p', auth_token=token)


class ScriptedHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append(self.headers)
        response = self.server.responses.pop(0)
        for step in response if isinstance(response, list) else [response]:
            if callable(step):
                step(self)
            else:
                self.wfile.write(step)


def stall(handler):
    handler.rfile.read()  # until the client closes the connection


class BadGatewayTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = directory.name
        self.path = os.path.join(self.directory, 'image.part')
        self.server = http.server.HTTPServer(('127.0.0.1', 0), ScriptedHandler)
        self.server.handle_error = lambda *args: None  # the plugin closes connections early
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        self.configure(GATEWAY='127.0.0.1:%d' % self.server.server_port, CONF=os.devnull)

    def configure(self, **values):
        patch = mock.patch.dict(os.environ, {'QUARRY_NOVA_' + name: value for name, value in values.items()})
        patch.start()
        self.addCleanup(patch.stop)

    def fetch(self, *responses, token=TOKEN, accepts_raw=True):
        """Each response is bytes, or a list of bytes to send and functions to call."""
        self.server.responses = list(responses)
        self.server.requests = []
        return fetch.fetch_image(make_context(token), IMAGE, self.path, accepts_raw)

    def assertFetchFails(self, pattern, *responses, token=TOKEN, accepts_raw=True):
        with self.assertRaisesRegex(QuarryError, pattern) as raised:
            self.fetch(*responses, token=token, accepts_raw=accepts_raw)
        self.assertEqual([], os.listdir(self.directory))
        self.assertNotIn(token[:5], str(raised.exception))

    def assertFile(self, data):
        with open(self.path, 'rb') as file:
            self.assertTrue(data == file.read())

    def replace_file(self, handler):
        """Imitates the disk writer: waits until the client has opened its file, then replaces it."""
        while not os.path.exists(self.path):
            os.sched_yield()
        with open(self.path + '.raw', 'wb') as file:
            file.write(b'raw')
        os.rename(self.path + '.raw', self.path)

    def test_writes_the_exact_image_regardless_of_where_zero_runs_fall(self):
        lengths = (0, 1, len(fetch.ZEROS) - 1, len(fetch.ZEROS), fetch.READ_BYTES + 1)
        for data in (bytes(before) + middle + bytes(after)
                     for before in lengths for middle in (b'', DATA) for after in lengths):
            self.assertFalse(self.fetch(metadata_response(data), ok_response(data)))
            self.assertFile(data)
        self.assertEqual([TOKEN, TOKEN], [headers['X-Auth-Token'] for headers in self.server.requests])

    def test_writes_a_sparse_file_with_the_same_mode_as_nova(self):
        self.addCleanup(os.umask, os.umask(0o022))
        data = DATA + bytes(6 * MIB) + DATA + bytes(2 * MIB)
        self.fetch(metadata_response(data), ok_response(data))
        self.assertLess(os.stat(self.path).st_blocks * 512, MIB)
        self.assertEqual(0o644, os.stat(self.path).st_mode & 0o777)

    def test_rejects_corrupt_data_even_if_the_gateway_first_omits_the_hash(self):
        for metadata in ([metadata_response(DATA)], [WITHOUT_HASH, metadata_response(DATA)]):
            self.assertFetchFails('does not match its hash', *metadata, ok_response(DATA[:-1] + b'x'))
            for body in (b'', DATA[:-1], DATA + b'\0'):
                self.assertFetchFails('sent %d bytes' % len(body), *metadata, ok_response(body))
            self.assertFetchFails('sent %d bytes' % (len(DATA) - 20), *metadata, ok_response(DATA)[:-20])
            self.assertFalse(self.fetch(*metadata, ok_response(DATA)))
            self.assertFile(DATA)

    def test_stops_reading_when_the_response_exceeds_the_image_size(self):
        self.assertFetchFails('sent %d bytes' % fetch.READ_BYTES, metadata_response(DATA), ok_response(DATA * 1000))

    def test_accepts_a_prepared_file_only_if_planned_and_in_place_after_a_complete_response(self):
        planned = (WITHOUT_HASH, metadata_response(DATA))
        self.assertTrue(self.fetch(*planned, [CHUNKED, self.replace_file, LAST_CHUNK]))
        self.assertFile(b'raw')
        self.assertFetchFails('sent 0 bytes', metadata_response(DATA), [CHUNKED, self.replace_file, LAST_CHUNK])
        self.assertFetchFails('sent 0 bytes', *planned, [CHUNKED, LAST_CHUNK])
        self.assertFetchFails('IncompleteRead', *planned, [CHUNKED, self.replace_file])

    def test_omits_the_request_id_from_the_metadata_request_if_the_caller_does_not_accept_raw(self):
        self.fetch(metadata_response(DATA), ok_response(DATA), accepts_raw=False)
        self.assertEqual([False, True], ['X-OpenStack-Request-ID' in headers for headers in self.server.requests])
        self.assertFetchFails('no hash', WITHOUT_HASH, accepts_raw=False)

    def test_rejects_an_image_without_a_size_or_a_supported_hash(self):
        self.assertFetchFails('no hash', metadata_response(DATA, os_hash_value=None))
        self.assertFetchFails('no size', metadata_response(DATA, size=None))
        self.assertFetchFails('sha513', metadata_response(DATA, os_hash_algo='sha513'))

    def test_removes_the_partial_file_when_the_disk_is_full(self):
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        self.addCleanup(resource.setrlimit, resource.RLIMIT_FSIZE, limits)
        resource.setrlimit(resource.RLIMIT_FSIZE, (len(DATA) // 2, limits[1]))
        self.assertFetchFails('too large', metadata_response(DATA), ok_response(DATA))

    def test_times_out_when_the_gateway_stalls(self):
        self.configure(TIMEOUT='0.5')
        self.assertFetchFails('timed out', [stall])
        self.assertFetchFails('timed out', metadata_response(DATA), [ok_response(DATA)[:-20], stall])

    def test_reports_the_http_status_of_a_rejected_request(self):
        self.assertFetchFails('HTTP 403', metadata_response(DATA), b'HTTP/1.1 403 Forbidden\r\n\r\n')

    def test_fails_if_no_gateway_is_listening_at_the_address(self):
        for response in (b'SSH-2.0\r\n', ok_response(b'hello'), ok_response(b'[1]')):
            self.assertFetchFails('gateway', response)
        self.configure(GATEWAY='127.0.0.1:1')
        self.assertFetchFails('refused')

    def test_keeps_a_malformed_token_out_of_the_error_message(self):
        self.assertFetchFails('X-Auth-Token', token='gAAAA\n')

    def test_refuses_to_replace_anything_but_a_regular_file(self):
        os.mkfifo(self.path)
        with self.assertRaisesRegex(QuarryError, 'not a regular file'):
            self.fetch()
        self.assertTrue(os.path.exists(self.path))

    def test_rejects_a_location_without_an_image_id(self):
        with self.assertRaisesRegex(QuarryError, 'does not contain an image ID'):
            transfer.get_download_handler().download(make_context(), parse.urlparse('file:///images/x'), self.path, {})

    def test_reports_invalid_settings_by_name_and_lets_the_environment_override_the_file(self):
        with self.assertRaisesRegex(QuarryError, 'timeout'):
            config.load({'QUARRY_NOVA_CONF': os.devnull, 'QUARRY_NOVA_TIMEOUT': '0'})
        path = os.path.join(self.directory, 'conf')
        with open(path, 'w') as file:
            file.write('[quarry]\ngatway = x:1\n')
        with self.assertRaisesRegex(QuarryError, 'gatway'):
            config.load({'QUARRY_NOVA_CONF': path})
        with open(path, 'w') as file:
            file.write('[quarry]\ngateway = x:1\nschemes = file\n')
        self.assertEqual(('y:1', 600.0, ('file',)),
                         config.load({'QUARRY_NOVA_CONF': path, 'QUARRY_NOVA_GATEWAY': 'y:1'}))
