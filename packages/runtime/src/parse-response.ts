import type * as NodeHttp from 'node:http';
import process from 'node:process';
import { Duplex } from 'node:stream';
import type { Readable } from 'node:stream';

/**
 * Parses the response to a GET request that has already been sent. `wire` supplies the connection's raw bytes, and is
 * destroyed along with the response. Rejects with the error from `wire` or from Node's HTTP parser.
 */
export function parseResponse(wire: Readable, maxHeadBytes: number): Promise<NodeHttp.IncomingMessage> {
  // A static import would load the module in every process.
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
    request.on('response', (response) => {
      request.on('error', (error) => response.destroy(error));
      response.on('error', () => {}); // the consumer also receives the error
      response.on('close', () => connection.destroy());
      resolve(response);
    });
  });
}
