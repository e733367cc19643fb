"""The real plug-in, and a scripted gateway that may lie, stall or die."""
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


def answer_with(body):
    return b'HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n' % len(body) + body


def record_of(data, **changes):
    record = {'size': len(data), 'os_hash_algo': 'sha512', 'os_hash_value': hashlib.sha512(data).hexdigest()}
    return answer_with(json.dumps(dict(record, **changes)).encode())


# The gateway sends this record if it has planned a prepared file.
WITHOUT_HASH = answer_with(json.dumps({'size': len(DATA)}).encode())


def context_of(token=TOKEN):
    return nova_context.RequestContext(user_id='u', project_id='p', auth_token=token)


class ScriptedHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append(self.headers)
        answer = self.server.answers.pop(0)
        for step in answer if isinstance(answer, list) else [answer]:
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
        self.server.handle_error = lambda *args: None  # the plug-in closes connections early
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        self.configure(GATEWAY='127.0.0.1:%d' % self.server.server_port, CONF=os.devnull)

    def configure(self, **values):
        patch = mock.patch.dict(os.environ, {'QUARRY_NOVA_' + name: value for name, value in values.items()})
        patch.start()
        self.addCleanup(patch.stop)

    def fetch(self, *answers, token=TOKEN, accepts_raw=True):
        """Each answer is bytes, or a list of bytes to send and functions to call."""
        self.server.answers = list(answers)
        self.server.requests = []
        return fetch.fetch_image(context_of(token), IMAGE, self.path, accepts_raw)

    def assertRefused(self, words, *answers, token=TOKEN, accepts_raw=True):
        with self.assertRaisesRegex(QuarryError, words) as raised:
            self.fetch(*answers, token=token, accepts_raw=accepts_raw)
        self.assertEqual([], os.listdir(self.directory))
        self.assertNotIn(token[:5], str(raised.exception))

    def assertFile(self, data):
        with open(self.path, 'rb') as file:
            self.assertTrue(data == file.read())

    def replace_file(self, handler):
        """As the writer: waits until the client has opened its file."""
        while not os.path.exists(self.path):
            os.sched_yield()
        with open(self.path + '.raw', 'wb') as file:
            file.write(b'raw')
        os.rename(self.path + '.raw', self.path)

    def test_the_file_has_the_bytes_of_the_image_wherever_its_zeros_are(self):
        lengths = (0, 1, len(fetch.ZEROS) - 1, len(fetch.ZEROS), fetch.READ_BYTES + 1)
        for data in (bytes(before) + middle + bytes(after)
                     for before in lengths for middle in (b'', DATA) for after in lengths):
            self.assertFalse(self.fetch(record_of(data), answer_with(data)))
            self.assertFile(data)
        self.assertEqual([TOKEN, TOKEN], [headers['X-Auth-Token'] for headers in self.server.requests])

    def test_zeros_take_no_space_and_the_mode_is_that_of_novas_files(self):
        self.addCleanup(os.umask, os.umask(0o022))
        data = DATA + bytes(6 * MIB) + DATA + bytes(2 * MIB)
        self.fetch(record_of(data), answer_with(data))
        self.assertLess(os.stat(self.path).st_blocks * 512, MIB)
        self.assertEqual(0o644, os.stat(self.path).st_mode & 0o777)

    def test_other_bytes_are_refused_also_if_the_gateway_has_hidden_the_hash(self):
        for records in ([record_of(DATA)], [WITHOUT_HASH, record_of(DATA)]):
            self.assertRefused('does not match its hash', *records, answer_with(DATA[:-1] + b'x'))
            for wrong in (b'', DATA[:-1], DATA + b'\0'):
                self.assertRefused('sent %d bytes' % len(wrong), *records, answer_with(wrong))
            self.assertRefused('sent %d bytes' % (len(DATA) - 20), *records, answer_with(DATA)[:-20])
            self.assertFalse(self.fetch(*records, answer_with(DATA)))
            self.assertFile(DATA)

    def test_endless_data_does_not_fill_the_disk(self):
        self.assertRefused('sent %d bytes' % fetch.READ_BYTES, record_of(DATA), answer_with(DATA * 1000))

    def test_a_prepared_file_is_taken_only_if_it_was_planned_and_placed_and_the_answer_has_ended(self):
        planned = (WITHOUT_HASH, record_of(DATA))
        self.assertTrue(self.fetch(*planned, [CHUNKED, self.replace_file, LAST_CHUNK]))
        self.assertFile(b'raw')
        self.assertRefused('sent 0 bytes', record_of(DATA), [CHUNKED, self.replace_file, LAST_CHUNK])
        self.assertRefused('sent 0 bytes', *planned, [CHUNKED, LAST_CHUNK])
        self.assertRefused('IncompleteRead', *planned, [CHUNKED, self.replace_file])

    def test_a_caller_that_needs_the_image_itself_lets_the_gateway_plan_nothing(self):
        self.fetch(record_of(DATA), answer_with(DATA), accepts_raw=False)
        self.assertEqual([False, True], ['X-OpenStack-Request-ID' in headers for headers in self.server.requests])
        self.assertRefused('no hash', WITHOUT_HASH, accepts_raw=False)

    def test_an_image_that_cannot_be_checked_is_not_downloaded(self):
        self.assertRefused('no hash', record_of(DATA, os_hash_value=None))
        self.assertRefused('no size', record_of(DATA, size=None))
        self.assertRefused('sha513', record_of(DATA, os_hash_algo='sha513'))

    def test_a_full_disk_leaves_no_file(self):
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        self.addCleanup(resource.setrlimit, resource.RLIMIT_FSIZE, limits)
        resource.setrlimit(resource.RLIMIT_FSIZE, (len(DATA) // 2, limits[1]))
        self.assertRefused('too large', record_of(DATA), answer_with(DATA))

    def test_silence_ends_after_the_timeout(self):
        self.configure(TIMEOUT='0.5')
        self.assertRefused('timed out', [stall])
        self.assertRefused('timed out', record_of(DATA), [answer_with(DATA)[:-20], stall])

    def test_a_refusal_is_raised_with_its_status(self):
        self.assertRefused('HTTP 403', record_of(DATA), b'HTTP/1.1 403 Forbidden\r\n\r\n')

    def test_another_program_or_none_is_no_gateway(self):
        for answer in (b'SSH-2.0\r\n', answer_with(b'hello'), answer_with(b'[1]')):
            self.assertRefused('gateway', answer)
        self.configure(GATEWAY='127.0.0.1:1')
        self.assertRefused('refused')

    def test_a_token_that_cannot_be_sent_is_not_in_the_message(self):
        self.assertRefused('X-Auth-Token', token='gAAAA\n')

    def test_only_a_plain_file_is_replaced(self):
        os.mkfifo(self.path)
        with self.assertRaisesRegex(QuarryError, 'not a plain file'):
            self.fetch()
        self.assertTrue(os.path.exists(self.path))

    def test_a_location_without_an_id_is_not_requested(self):
        with self.assertRaisesRegex(QuarryError, 'does not contain its id'):
            transfer.get_download_handler().download(context_of(), parse.urlparse('file:///images/x'), self.path, {})

    def test_settings_are_refused_with_their_name(self):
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
