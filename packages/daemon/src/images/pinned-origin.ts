import type { Origin, OriginImage } from '@quarry/content';
import { DaemonError } from '../daemon-error.ts';

/** What is known of an image before the origin was asked for more than its record. */
type KnownImage = Omit<OriginImage, 'version'>;

/**
 * An origin that is asked about an image only when its first byte is needed, so that a read from the store costs Glance
 * two questions and not three. Its answer must match what was known before.
 */
export function lazyOrigin(
  origin: Origin,
  known: KnownImage,
): { readonly origin: Origin; readonly described: OriginImage } {
  const placeholder: OriginImage = { ...known, version: 'not asked yet' };
  let asked: Promise<OriginImage> | undefined;
  const describe = async (): Promise<OriginImage> => {
    const described = await origin.describe(known.ref);
    const isSame = described.imageBytes === known.imageBytes && described.hash?.value === known.hash?.value;
    if (isSame) return described;
    throw new DaemonError('DAEMON_IMAGE_CHANGED', `image ${known.ref} was replaced during the download. Try again`, {
      details: { image: known.ref },
      canRetry: true,
    });
  };
  /** For all reads of the image: the read that asked first may end while others still wait for the answer. */
  const described = (): Promise<OriginImage> => {
    asked ??= describe().catch((error: unknown) => {
      asked = undefined;
      throw error;
    });
    return asked;
  };
  return {
    described: placeholder,
    origin: {
      kind: origin.kind,
      describe: (ref, waiting) => origin.describe(ref, waiting),
      list: (waiting) => origin.list(waiting),
      async *open(_, options = {}) {
        yield* origin.open(await described(), options);
      },
      canRange: () => origin.canRange(placeholder),
      async close() {},
    },
  };
}
