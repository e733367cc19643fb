import process from 'node:process';
import { pipeline, Readable } from 'node:stream';

/** Returns whether `decompressed` supports this `Content-Encoding`. */
export function isCompression(encoding: string | undefined): encoding is string {
  return /^(gzip|x-gzip|deflate|br)$/i.test(encoding ?? '');
}

/**
 * Decompresses an HTTP body. The returned stream fails if the body is truncated, and destroying it also closes the
 * body.
 */
export function decompressed(body: AsyncIterable<Uint8Array>, encoding: string): Readable {
  const zlib = process.getBuiltinModule('node:zlib'); // a static import would load it in every process
  const options = { chunkSize: 128 * 1024 };
  const decoder = encoding.toLowerCase() === 'br' ? zlib.createBrotliDecompress(options) : zlib.createUnzip(options);
  // The callback can ignore errors, because they also reach whoever reads the decoder.
  return pipeline(body instanceof Readable ? body : Readable.from(body), decoder, () => {});
}
