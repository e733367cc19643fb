import { imageRef } from '@quarry/content';
import type { GlanceListing } from '@quarry/origin';
import { expect, test } from 'vitest';
import { createSkippedItems } from '../../../daemon/src/images/skipped-items.ts';
import { listGlance } from '../../src/watch/image-lister.ts';

const { signal } = new AbortController();

function listing(name: string, problem?: string): GlanceListing {
  const ref = imageRef(`id-of-${name}`);
  return { metadata: { ref, name, status: 'active', problem } as GlanceListing['metadata'], image: undefined };
}

test('reports an image with unusable metadata as skipped, with the reason, until its metadata changes', async () => {
  const warnings: string[] = [];
  const skipped = createSkippedItems(({ name }) => warnings.push(name));
  let listings = [listing('good'), listing('odd', 'its size is null')];
  const lister = listGlance(
    {
      listMetadata: async function* listMetadata() {
        yield* listings;
      },
    },
    skipped,
  );
  const list = async (changedSinceMs?: number): Promise<(string | undefined)[]> => {
    const reasons: (string | undefined)[] = [];
    for await (const { listed } of lister.list({ signal, changedSinceMs })) reasons.push(listed.unreadable);
    return reasons;
  };
  expect(await list()).toEqual([undefined, 'its size is null']);
  listings = [listing('new')];
  expect(await list(1)).toEqual([undefined]);
  expect(skipped.all()).toEqual([{ name: 'odd (id-of-odd)', reason: 'its size is null' }]);
  expect(warnings).toHaveLength(1);
  listings = [listing('odd')];
  await list(2);
  expect(skipped.all()).toEqual([]);
});
