import { expect, test } from 'vitest';
import { createSkippedItems } from '../../src/images/skipped-items.ts';

test('reports a skipped item once, and forgets it when a later listing no longer skips it', async () => {
  const notified: string[] = [];
  const skipped = createSkippedItems(({ name, reason }) => notified.push(`${name}: ${reason}`));
  const list = async (...reasons: string[]): Promise<void> => {
    const items = skipped.during('/images', async function* (onSkipped) {
      for (const reason of reasons) onSkipped({ name: 'lost+found', reason });
      yield 'a.img';
    });
    for await (const item of items) expect(item).toBe('a.img');
  };
  await list('directory');
  await list('directory');
  await list('unreadable');
  expect(notified).toEqual(['lost+found: directory', 'lost+found: unreadable']);
  expect(skipped.all()).toHaveLength(1);
  await list();
  expect(skipped.all()).toEqual([]);
});
