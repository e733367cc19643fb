import type * as NodeHttp from 'node:http';
import process from 'node:process';
import { Duplex } from 'node:stream';
import type { Readable } from 'node:stream';

/**
 * Parses the answer to a GET request that was sent already. `wire` has all bytes of the connection, and is destroyed
 * with the answer. Rejects with the error of `wire` or of Node's parser.
 */
export function parseAnswer(wire: Readable, maxHeadBytes: number): Promise<NodeHttp.IncomingMessage> {
  // An import would load the module in all processes.
  const http: typeof NodeHttp = process.getBuiltinModule('node:http');
  const connection = new Duplex({
    read: () => void wire.resume(),
    write: (_request, _encoding, done) => done(),
    destroy(error, done) {
      wire.destroy();
      done(error);
    },
  });
  wire.on('data', (bytes) => connection.push(bytes) || wire.pause());
  wire.on('end', () => connection.push(null));
  wire.on('error', (error) => connection.destroy(error));
  return new Promise((resolve, reject) => {
    const request = http.request({ createConnection: () => connection, maxHeaderSize: maxHeadBytes });
    request.on('error', reject).end();
    request.on('response', (answer) => {
      request.on('error', (error) => answer.destroy(error));
      answer.on('error', () => {}); // the reader gets it too
      answer.on('close', () => connection.destroy());
      resolve(answer);
    });
  });
}
