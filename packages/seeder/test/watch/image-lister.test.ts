import { imageRef } from '@quarry/content';
import type { GlanceListing } from '@quarry/origin';
import { expect, test } from 'vitest';
import { createSkippedItems } from '../../../daemon/src/images/skipped-items.ts';
import { listGlance } from '../../src/watch/image-lister.ts';

const { signal } = new AbortController();

function record(name: string, problem?: string): GlanceListing {
  const ref = imageRef(`id-of-${name}`);
  return { record: { ref, name, status: 'active', problem } as GlanceListing['record'], image: undefined };
}

test('reports an image with unusable metadata as skipped, with the reason, until its metadata changes', async () => {
  const warnings: string[] = [];
  const skipped = createSkippedItems(({ name }) => warnings.push(name));
  let records = [record('good'), record('odd', 'its size is null')];
  const lister = listGlance(
    {
      listRecords: async function* listRecords() {
        yield* records;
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
  records = [record('new')];
  expect(await list(1)).toEqual([undefined]);
  expect(skipped.all()).toEqual([{ name: 'odd (id-of-odd)', reason: 'its size is null' }]);
  expect(warnings).toHaveLength(1);
  records = [record('odd')];
  await list(2);
  expect(skipped.all()).toEqual([]);
});
