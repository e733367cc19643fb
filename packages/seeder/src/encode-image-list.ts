const IMAGES_PER_PART = 1000;

/**
 * Encodes `{ ...header, images }` as JSON. The parts are produced on demand, so that writing a long list neither blocks
 * the event loop nor holds the whole text in memory. `header` must not be empty.
 */
export function* encodeImageList(header: object, images: readonly object[]): Generator<Uint8Array, void, undefined> {
  yield Buffer.from(`${JSON.stringify(header).slice(0, -1)},"images":[`);
  for (let at = 0; at < images.length; at += IMAGES_PER_PART) {
    const entries = JSON.stringify(images.slice(at, at + IMAGES_PER_PART)).slice(1, -1);
    yield Buffer.from(at === 0 ? entries : `,${entries}`);
  }
  yield Buffer.from(']}\n');
}
