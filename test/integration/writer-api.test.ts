// The disk writer connects to the Nova API using its own settings, which an operator can change while it is running.
import { once } from 'node:events';
import { readFile, realpath, writeFile } from 'node:fs/promises';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { runToEnd, startWriter } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { createWriterClient } from '../../packages/nova/src/writer/writer-client.ts';
import { createNovaHost, flatDiskOf, baseImage, placementOf } from '../../packages/nova/test/support/nova-host.ts';
import { snapshot } from '../../packages/nova/test/support/nova-host.ts';
import { readBackingFile } from '../oracle/disk-files.ts';
import { describeWith } from '../setup/describe-with.ts';

const states = { 'OS-EXT-STS:vm_state': 'shelved_offloaded', 'OS-EXT-STS:task_state': 'spawning' };
const answer = JSON.stringify({ version: { id: 'v2.1' }, server: { ...states, image: { id: snapshot } } });

describeWith(['openssl', 'qemu-utils', 'python3'], 'the disk writer', () => {
  test('queries a Nova API with a private CA only once both the URL and the CA file are configured', async () => {
    const host = await createNovaHost();
    onTestFinished(() => host.remove());
    const at = (name: string): string => join(host.nova.instancesPath, name);
    const request = 'req -x509 -newkey ed25519 -nodes -subj /CN=nova -addext subjectAltName=IP:127.0.0.1';
    await runToEnd(['openssl', ...request.split(' '), '-keyout', at('key'), '-out', at('cert')]);
    const seenTokens: unknown[] = [];
    const tls = { key: await readFile(at('key')), cert: await readFile(at('cert')) };
    await using api = createServer(tls, ({ headers }, response) => {
      seenTokens.push(headers['x-auth-token']);
      response.end(answer);
    });
    await once(api.listen(0, '127.0.0.1'), 'listening');

    await writeFile(at('quarry.toml'), '');
    const flags = ['--config', at('quarry.toml')];
    const running = await startWriter({ socket: at('socket'), instances: at(''), flags });
    onTestFinished(() => running.kill());
    const writer = createWriterClient({ socketPath: at('socket') });
    await expect(writer.checkApi()).rejects.toThrow('nova.url is not set');
    const url = `nova.url = "https://127.0.0.1:${(api.address() as AddressInfo).port}/v2.1"`;
    await writeFile(at('quarry.toml'), url);
    await expect(writer.checkApi()).rejects.toThrow('self-signed certificate');
    await writeFile(at('quarry.toml'), `${url}\norigin.caFile = "${at('cert')}"`);
    await writer.checkApi();

    const raw = Buffer.alloc(2 ** 16, 'the disk');
    await Promise.all([host.spawn(), host.lock(snapshot), writeFile(host.base(baseImage), raw)]);
    const placement = { ...(await placementOf(host.nova, raw)), disk: { ...flatDiskOf(raw), baseImage } };
    await writer.place(
      { ...placement, tokens: { 'x-auth-token': 'user-token' } },
      { onBuilt: () => void host.download() },
    );
    expect(await realpath(await readBackingFile(host.disk))).toBe(host.base(baseImage));
    expect(seenTokens).toEqual([undefined, 'user-token']);
  });
});
