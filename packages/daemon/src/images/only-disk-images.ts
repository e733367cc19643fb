import type { ImageRef, Origin, OriginImage } from '@quarry/content';
import { errorCode, messageOf, type AbortOptions } from '@quarry/runtime';
import { findWhyNotImage, HEAD_BYTES } from './recognize-image.ts';

interface Verdict {
  readonly image: OriginImage;
  readonly whyNot: string | undefined;
}

const ADVICE = 'To publish it to every host anyway, pass the file as an argument to "quarry seed"';
const MAX_ATTEMPTS = 10;

/** Wraps a directory origin so that it lists only disk images. Any other file can still be requested by name. */
export function onlyDiskImages(origin: Origin): Origin {
  /** The verdicts of the last listing, so that a poll reads only new and changed files. */
  let known = new Map<ImageRef, Verdict>();
  return {
    ...origin,
    async *list(options = {}) {
      const verdicts = new Map<ImageRef, Verdict>();
      for await (const listed of origin.list(options)) {
        const name = listed.ref;
        let verdict = known.get(name);
        try {
          if (verdict?.image.version !== listed.version) verdict = await inspect(origin, listed, options);
        } catch (error) {
          if (options.signal?.aborted || errorCode(error) === 'ORIGIN_STALLED') throw error;
          options.onSkipped?.({ name, reason: messageOf(error) });
          continue;
        }
        verdicts.set(name, verdict);
        if (verdict.whyNot === undefined) yield verdict.image;
        else
          options.onSkipped?.({
            name,
            reason: `this is not a disk image: ${verdict.whyNot}. ${ADVICE}`,
            isNotImage: true,
          });
      }
      known = verdicts;
    },
  };
}

/** A file that is being copied keeps changing, so this describes it again if necessary. */
async function inspect(origin: Origin, listed: OriginImage, options: AbortOptions): Promise<Verdict> {
  let image = listed;
  for (let attempt = 1; ; attempt += 1) {
    try {
      const head = await readHead(origin, image, options);
      return { image, whyNot: await findWhyNotImage({ name: image.name, fileBytes: image.imageBytes, head }) };
    } catch (error) {
      if (errorCode(error) !== 'ORIGIN_CHANGED' || attempt === MAX_ATTEMPTS) throw error;
    }
    image = await origin.describe(image.ref, options);
  }
}

async function readHead(origin: Origin, image: OriginImage, { signal }: AbortOptions): Promise<Buffer> {
  const length = Math.min(HEAD_BYTES, image.imageBytes);
  let head = Buffer.alloc(0);
  for await (const part of origin.open(image, { length, signal })) {
    head = Buffer.concat([head, part]);
    if (head.length === length) break; // before the stream's last step, which fails if the file has grown
  }
  return head;
}
