/** Names of images, for people. Glance names an image, a directory has the file's name, which is also its id. */
import { imageRef, publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageRef } from '@quarry/content';
import { errorCode, formatBytes } from '@quarry/runtime';
import type { Clock, Logger, Waiting } from '@quarry/runtime';
import type { DaemonSwarm } from '../cluster/daemon-swarm.ts';
import type { MemberViews } from '../cluster/member-views.ts';
import { DaemonError } from '../daemon-error.ts';
import { askEach } from '../waiting.ts';
import type { ImageLabels } from './image-labels.ts';

interface NamedImage {
  readonly image: string;
  readonly name: string;
  readonly imageBytes: number;
}

export interface ImageNames {
  /** Learns the names of public images from the seeders that this node trusts. Rejects only with the signal's reason. */
  learn(waiting: Waiting): Promise<void>;
  /**
   * Returns the id of the image that an operator means: by its name, its id, or the first characters of the id.
   * Returns `text` if no image fits, because Glance may know more. `isLocal`: looks only at images of this node.
   * Rejects with DAEMON_IMAGE_AMBIGUOUS if several images fit.
   */
  find(text: string, options: Waiting & { readonly isLocal?: boolean }): Promise<string>;
}

/** Selects the images with this id. If there are none, those with this name, else those whose id starts with it. */
export function matchImages<Image extends Pick<NamedImage, 'image' | 'name'>>(
  text: string,
  images: readonly Image[],
): readonly Image[] {
  const ways = [
    images.filter(({ image }) => image === text),
    images.filter(({ name }) => name === text),
    images.filter(({ image }) => image.startsWith(text)),
  ];
  return ways.find((found) => found.length > 0) ?? [];
}

const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
/** Maximum number of names in one answer. A name has at most 255 characters. */
const MAX_NAMES = 2000;
/** Maximum age of what the seeders answered. */
const MAX_AGE_MS = 10_000;

export function createImageNames(deps: {
  readonly catalog: ImageCatalog;
  readonly labels: ImageLabels;
  readonly swarm: Pick<DaemonSwarm, 'members' | 'askView' | 'findRecords' | 'listRecords'>;
  readonly memberViews: MemberViews;
  readonly trustsPeer: (peer: string) => boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}): ImageNames {
  const { catalog, labels, swarm, clock, logger } = deps;
  let learnedAtMs = -Infinity;

  const publicNames = async (): Promise<readonly (readonly [string, string])[]> => {
    const names = new Map<string, string>();
    for await (const { ref, domain } of catalog.listRecords()) {
      const { name } = labels.of(ref);
      if (domain === publicDomain && name !== ref) names.set(ref, name);
      if (names.size === MAX_NAMES) break;
    }
    return [...names];
  };
  deps.memberViews.provide('names', publicNames, { isForAll: true });

  const learn: ImageNames['learn'] = async ({ signal }) => {
    if (clock.now() - learnedAtMs < MAX_AGE_MS) return;
    learnedAtMs = clock.now();
    const seeders = swarm.members().filter(({ peer, role }) => role === 'seeder' && deps.trustsPeer(peer));
    await askEach(
      seeders,
      { clock, signal },
      async ({ peer }, waiting) => {
        const answer = await swarm.askView(peer, 'names', {}, waiting);
        for (const [ref, name] of namesIn(answer)) labels.note(ref, { name, tags: labels.of(ref).tags });
      },
      ({ peer }, error) => logger.debug('a seeder did not send names of images', { peer, code: errorCode(error) }),
    );
  };

  return {
    learn,
    async find(text, { signal, isLocal = false }) {
      const ref = imageRef(text);
      if (UUID.test(text) || (await catalog.findRecords(ref, { signal })).length > 0) return text;
      const records = await Array.fromAsync(catalog.listRecords({ signal }));
      if (!isLocal) {
        if ((await swarm.findRecords(ref, { signal })).length > 0) return text;
        await learn({ signal });
        records.push(...(await swarm.listRecords({ signal })));
      }
      const images = new Map(
        records.map(({ ref: image, imageBytes }) => [image, { image, name: labels.of(image).name, imageBytes }]),
      );
      const found = matchImages(text, [...images.values()]);
      if (found.length > 1) throw ambiguous(text, found);
      return found[0]?.image ?? text;
    },
  };
}

function ambiguous(text: string, images: readonly NamedImage[]): DaemonError {
  const lines = images.map(({ image, name, imageBytes }) => `  ${image}  ${name}  ${formatBytes(imageBytes)}`);
  return new DaemonError(
    'DAEMON_IMAGE_AMBIGUOUS',
    `${images.length} images fit ${JSON.stringify(text)}. Use the id of one:\n${lines.join('\n')}`,
    { details: { images } },
  );
}

/** Parses an answer and skips invalid entries. */
function namesIn(answer: unknown): readonly (readonly [ImageRef, string])[] {
  if (!Array.isArray(answer)) return [];
  return answer.slice(0, MAX_NAMES).flatMap((entry: unknown) => {
    const [ref, name]: readonly unknown[] = Array.isArray(entry) ? entry : [];
    return typeof ref === 'string' && UUID.test(ref) && typeof name === 'string' ? [[imageRef(ref), name]] : [];
  });
}
