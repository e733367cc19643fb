import { execFile, execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { rootCertificates } from 'node:tls';
import { promisify } from 'node:util';
import { imageRef } from '@quarry/content';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { createGlanceOrigin } from '../src/index.ts';
import { glanceId, glanceMetadata } from './support/glance-like.ts';

const ID = glanceId(1);
describeWith(['openssl'], 'Glance origin over TLS', () => {
  let directory: string;
  let ca: string;
  let server: https.Server;
  let url: string;

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'quarry-tls-'));
    const [key, certificate] = [join(directory, 'key.pem'), join(directory, 'certificate.pem')];
    const kind = [
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-nodes',
      '-keyout',
      key,
      '-out',
      certificate,
    ];
    const name = ['-subj', '/CN=glance', '-addext', 'subjectAltName=IP:127.0.0.1', '-days', '2'];
    execFileSync('openssl', ['req', '-x509', ...kind, ...name], { stdio: 'ignore' });
    ca = readFileSync(certificate, 'utf8');
    server = https.createServer({ key: readFileSync(key), cert: ca }, (_, response) =>
      response.end(JSON.stringify(glanceMetadata(ID, Buffer.from('bytes')))),
    );
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  });
  afterAll(() => {
    server.close();
    server.closeAllConnections();
    rmSync(directory, { recursive: true });
  });

  test('connects only if the certificate is trusted by the given CA file or by the host', async () => {
    const request = async (caFile: string): Promise<unknown> => {
      const origin = createGlanceOrigin({ clock: systemClock }, { url, caFile });
      try {
        return await origin.describe(imageRef(ID));
      } finally {
        await origin.close();
      }
    };
    const known = { ref: ID, imageBytes: 5 };
    expect(await request(join(directory, 'certificate.pem'))).toMatchObject(known);
    writeFileSync(join(directory, 'other.pem'), rootCertificates[0] ?? '');
    await expect(request(join(directory, 'other.pem'))).rejects.toMatchObject({ code: 'ORIGIN_UNAVAILABLE' });
    // OpenSSL loads the host's CA certificates from this file.
    const env = { ...process.env, SSL_CERT_FILE: join(directory, 'certificate.pem') };
    const script = `
      import { systemClock } from '@quarry/runtime';
      import { createGlanceOrigin } from '@quarry/origin';
      const origin = createGlanceOrigin({ clock: systemClock }, { url: ${JSON.stringify(url)} });
      console.log(JSON.stringify(await origin.describe(${JSON.stringify(ID)})));
      await origin.close();`;
    const args = ['--conditions=source', '--input-type=module', '--eval', script];
    const { stdout } = await promisify(execFile)(process.execPath, args, { env, cwd: import.meta.dirname });
    expect(JSON.parse(stdout)).toMatchObject(known);
  });
});
