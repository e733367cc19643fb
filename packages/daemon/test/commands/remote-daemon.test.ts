import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { runCli } from '../../src/commands/run-cli.ts';
import { makeCertificate } from '../../src/control/certificate.ts';

test('a command with several calls reads its token once, so the file can be a pipe', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-remote-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const { certFile, keyFile } = await makeCertificate({ directory, names: ['127.0.0.1'], days: 1 });
  const tokenFile = join(directory, 'token');
  writeFileSync(tokenFile, 'secret', { mode: 0o600 });
  const received: unknown[] = [];
  const server = createServer({ cert: await readFile(certFile), key: await readFile(keyFile) }, (request, response) => {
    received.push(request.headers.authorization);
    writeFileSync(tokenFile, ''); // like a pipe that was read
    response.writeHead(200, { 'content-type': 'application/json' }).end('[]');
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const output = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  onTestFinished(() => output.mockRestore());

  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const words = ['--url', url, '--ca-file', certFile, '--token-file', tokenFile, 'explain'];
  expect(await runCli(words, new AbortController().signal, () => {})).toBe(0);
  expect(received).toEqual(['Bearer secret', 'Bearer secret']);
});
