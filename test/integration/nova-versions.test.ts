// Runs the check of nova.url against Nova's own API, which needs no database or Keystone for requests without a token.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createNovaApi } from '@quarry/nova/host';
import { expect, onTestFinished, test } from 'vitest';
import { describeWith } from '../setup/describe-with.ts';

/** Serves Nova's own routing under /upstream, and that of openstack-helm and the charms under /helm. */
const SERVE_NOVA = `
import json, logging
from wsgiref import simple_server
from keystonemiddleware import auth_token
from nova import config, objects
from paste import urlmap
objects.register_all()
config.parse_args(['nova-api'], default_config_files=[], configure_db=False, init_rpc=False)
from nova.api.openstack.compute import versions
logging.disable(logging.CRITICAL)
protected = auth_token.AuthProtocol(None, {'www_authenticate_uri': 'http://127.0.0.1:1'})
def glance(_, start):
    start('300 Multiple Choices', [])
    return [json.dumps({'versions': [{'id': 'v2.1', 'status': 'SUPPORTED'}]}).encode()]
app = urlmap.URLMap()
app['/upstream'], app['/upstream/v2.1'] = versions.Versions(), versions.VersionsV2()
app['/helm'], app['/helm/v2'], app['/helm/v2.1'] = versions.Versions(), protected, protected
app['/glance'], app['/glance/v2.1'] = glance, protected
app['/login'] = protected
simple_server.WSGIRequestHandler.log_message = lambda *_: None
server = simple_server.make_server('127.0.0.1', 0, app)
print(server.server_port, flush=True)
server.serve_forever()
`;

describeWith(['python3-nova'], 'the check of the Nova URL', () => {
  test('accepts version 2.1 with or without a token requirement, and nothing else that responds with 401', async () => {
    const nova = spawn('/usr/bin/python3', ['-B', '-c', SERVE_NOVA], { stdio: ['ignore', 'pipe', 'inherit'] });
    const exited = once(nova, 'close');
    onTestFinished(async () => {
      nova.kill();
      await exited;
    });
    const [port] = await Promise.race([once(nova.stdout, 'data'), exited]);
    const check = (path: string) => createNovaApi({ url: `http://127.0.0.1:${Number(port)}${path}` }).check({});
    for (const path of ['/upstream/v2.1', '/helm/v2.1', '/helm/v2.1/'])
      await expect(check(path)).resolves.toBeUndefined();
    for (const path of ['/helm/v2', '/helm/v2.1/project', '/glance/v2.1', '/login/v2.1'])
      await expect(check(path)).rejects.toThrow('is not version 2.1 of the Nova API (HTTP 401)');
  });
});
