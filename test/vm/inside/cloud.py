"""A stub for the Keystone, Glance and Nova APIs."""
import hashlib, http.server, json, os, re, time, urllib.parse, uuid

STORE = '/srv/glance'
images, servers = {}, {}


def now(offset=0):
    return time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime(time.time() + offset))


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'

    def log_message(self, *_):
        pass

    def respond(self, status, body=b'', **headers):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {'Content-Type': 'application/json', 'Content-Length': len(body), **headers}.items():
            self.send_header(name.replace('_', '-'), value)
        self.end_headers()
        self.wfile.write(body)

    def read_body(self):
        if self.headers['Transfer-Encoding'] != 'chunked':
            return self.rfile.read(int(self.headers['Content-Length'] or 0))
        parts = []
        while not parts or parts[-1]:
            parts.append(self.rfile.read(int(self.rfile.readline(), 16)))
            self.rfile.readline()
        return b''.join(parts)

    def dispatch(self):
        url, method, body = urllib.parse.urlsplit(self.path), self.command, self.read_body()
        path, query = url.path.rstrip('/'), dict(urllib.parse.parse_qsl(url.query))
        if path in ('', '/versions', '/healthcheck', '/v2/tasks', '/v2/schemas/image'):
            return self.respond(200, {'versions': [{'id': 'v2.15', 'status': 'CURRENT', 'links': []}]})
        if path == '/v3/auth/tokens':
            token = {'token': {'issued_at': now(), 'expires_at': now(86400)}}
            return self.respond(201 if method == 'POST' else 200, token, X_Subject_Token='token')
        if path == '/v2.1':
            return self.respond(200, {'version': {'id': 'v2.1'}})
        if path.startswith('/v2.1/servers/'):
            if method == 'PUT':
                servers[path] = json.loads(body)
            return self.respond(200, {'server': servers[path]}) if path in servers else self.respond(404)
        if not self.headers['X-Auth-Token']:
            return self.respond(401)
        if path == '/v2/images' and method == 'POST':
            key = str(uuid.uuid4())
            images[key] = dict(id=key, status='queued', size=None, owner='a' * 32, tags=[], os_hidden=False, disk_format='qcow2',
                               container_format='bare', created_at=now(), updated_at=now(), **json.loads(body))
            return self.respond(201, images[key])
        if path == '/v2/images':
            return self.respond(200, {'images': [
                image for image in images.values() if query.get('os_hidden') != 'true'
                and image['status'] == query.get('status', image['status']) and image['updated_at'] >= query.get('updated_at', '')[4:]]})
        key, is_data = (re.fullmatch(r'/v2/images/([^/]+)(/file)?', path) or [0, 0, 0])[1], path.endswith('/file')
        if key not in images:
            return self.respond(404)
        image, file = images[key], f'{STORE}/{key}'
        if method == 'DELETE':
            del images[key]
            if os.path.exists(file):
                os.remove(file)
            return self.respond(204)
        if not is_data:
            return self.respond(200, image)
        if method == 'PUT':
            with open(file, 'wb') as out:
                out.write(body)
            image.update(status='active', size=len(body), updated_at=now(), checksum=hashlib.md5(body).hexdigest(),
                         os_hash_algo='sha512', os_hash_value=hashlib.sha512(body).hexdigest())
            return self.respond(204)
        with open(file, 'rb') as source:
            data = source.read()
        headers = {'Content-Type': 'application/octet-stream', 'Content-Md5': image['checksum']}
        ranged = re.fullmatch(r'bytes=(\d+)-(\d*)', self.headers['Range'] or '')
        first, end = (int(ranged[1]), min(int(ranged[2] or len(data)) + 1, len(data))) if ranged else (0, len(data))
        if ranged and first >= len(data):
            return self.respond(416)
        if ranged:
            headers['Content-Range'] = f'bytes {first}-{end - 1}/{len(data)}'
        if end - first > 1:
            print(f'Glance is sending {end - first} bytes of {key}', flush=True)
        self.respond(206 if ranged else 200, data[first:end], **headers)

    do_GET = do_POST = do_PUT = do_DELETE = dispatch


http.server.ThreadingHTTPServer(('10.9.0.1', 19292), Handler).serve_forever()
