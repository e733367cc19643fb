/** A TLS-terminating proxy in front of a plaintext server, like HAProxy in a real cloud. Its CA can be replaced. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect, type AddressInfo, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createServer } from 'node:tls';

/** A hostname that never resolves. The server certificates are valid for this name and for 127.0.0.1. */
export const API_NAME = 'api.invalid';

export interface TestCa {
  /** The CA certificate in PEM format. */
  readonly pem: string;
  readonly server: { readonly key: Buffer; readonly cert: Buffer };
}

/** Creates a CA and a server certificate signed by it. Requires `openssl`. */
export function createCa(name: string): TestCa {
  const cwd = mkdtempSync(join(tmpdir(), 'quarry-authority-'));
  const newKey = 'req -x509 -days 2 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256';
  const openssl = (args: string) => execFileSync('openssl', `${newKey} ${args}`.split(' '), { cwd, stdio: 'ignore' });
  const read = (file: string): Buffer => readFileSync(join(cwd, file));
  try {
    openssl(`-subj /CN=${name} -keyout ca.key -out ca.crt`);
    const extensions = `-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1,DNS:${API_NAME}`;
    openssl(`-subj /CN=api -CA ca.crt -CAkey ca.key ${extensions} -keyout api.key -out api.crt`);
    return { pem: read('ca.crt').toString(), server: { key: read('api.key'), cert: read('api.crt') } };
  } finally {
    rmSync(cwd, { recursive: true });
  }
}

/**
 * Forwards a connection to a loopback port. This avoids `pipeline`, which destroys the client's socket when the server
 * closes, and so can truncate the response to a slow client.
 */
export function relay(client: Socket, port: number): void {
  const server = connect(port, '127.0.0.1').setNoDelay(true);
  client.pipe(server).pipe(client);
  server.on('error', () => client.destroy());
  client.on('error', () => {}); // the close event follows
  client.on('close', () => server.destroy());
}

export interface TlsFront {
  readonly port: number;
  readonly url: string;
  /** Closes all connections and listens again with the server certificate from the given CA. */
  restart(ca: TestCa, host?: string): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

export async function startTlsFront(targetUrl: string, first: TestCa): Promise<TlsFront> {
  const sockets = new Set<Socket>();
  const listen = async ({ server: keys }: TestCa, port: number, host: string) => {
    const started = createServer({ ...keys, noDelay: true }, (client) =>
      relay(client, Number(new URL(targetUrl).port)),
    );
    started.on('connection', (socket: Socket) => sockets.add(socket));
    await once(started.listen(port, host), 'listening');
    return started;
  };
  let server = await listen(first, 0, '127.0.0.1');
  const { port } = server.address() as AddressInfo;
  const stop = async (): Promise<void> => {
    const closed = once(server.close(), 'close');
    for (const socket of sockets) socket.destroy();
    await closed;
  };
  return {
    port,
    url: `https://127.0.0.1:${port}`,
    async restart(ca: TestCa, host = '127.0.0.1'): Promise<void> {
      await stop();
      server = await listen(ca, port, host);
    },
    [Symbol.asyncDispose]: stop,
  };
}
