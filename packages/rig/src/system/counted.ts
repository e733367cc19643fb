/** Passes data through and reports the size of each part. It reads nothing ahead, so the source may reuse buffers. */
export async function* counted(
  source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  onBytes: (bytes: number) => void,
): AsyncGenerator<Uint8Array> {
  for await (const part of source) {
    onBytes(part.length);
    yield part;
  }
}
