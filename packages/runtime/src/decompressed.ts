import process from 'node:process';
import { pipeline, Readable } from 'node:stream';

/** Whether `decompressed` knows this value of `Content-Encoding`. */
export function isCompression(encoding: string | undefined): encoding is string {
  return /^(gzip|x-gzip|deflate|br)$/i.test(encoding ?? '');
}

/** Decompresses a body. The stream fails if the body breaks off. Destroying the stream also ends the body. */
export function decompressed(body: AsyncIterable<Uint8Array>, encoding: string): Readable {
  const zlib = process.getBuiltinModule('node:zlib'); // an import would load the module in all processes
  const options = { chunkSize: 128 * 1024 };
  const decoder = encoding.toLowerCase() === 'br' ? zlib.createBrotliDecompress(options) : zlib.createUnzip(options);
  // The reader of the decoder gets each error.
  return pipeline(body instanceof Readable ? body : Readable.from(body), decoder, () => {});
}
