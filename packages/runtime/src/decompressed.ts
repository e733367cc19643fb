import process from 'node:process';
import { Duplex, pipeline, Readable } from 'node:stream';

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

/**
 * Like `decompressed`, for a body of up to `maxBytes` before and after decompression. Runs on the calling thread, because
 * zlib's streams need the Node.js thread pool, which calls to a hung disk can exhaust.
 */
export function decompressedSmall(body: Readable, encoding: string, maxBytes: number): Readable {
  const zlib = process.getBuiltinModule('node:zlib');
  const decode = encoding.toLowerCase() === 'br' ? zlib.brotliDecompressSync : zlib.unzipSync;
  const decoder = Duplex.from(async function* (source: AsyncIterable<Uint8Array>) {
    const blocks: Uint8Array[] = [];
    let readBytes = 0;
    for await (const block of source) {
      readBytes += block.length;
      if (readBytes > maxBytes) throw new RangeError(`the compressed body is larger than ${maxBytes} bytes`);
      blocks.push(block);
    }
    yield decode(Buffer.concat(blocks), { maxOutputLength: maxBytes });
  });
  return pipeline(body, decoder, () => {}); // errors also reach whoever reads the decoder
}
