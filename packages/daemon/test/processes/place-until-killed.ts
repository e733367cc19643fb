// Places base files below the directory in the argument, and prints a line before each step.
import { rm } from 'node:fs/promises';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { openRawFileHost, publishRelatedViews } from '../support/raw-file-host.ts';

const seeder = createTestNode();
const views = await publishRelatedViews(seeder);
const host = await openRawFileHost(seeder, process.argv[2] ?? '');
for (;;)
  for (const view of views) {
    console.log(view.record.ref);
    await host.read(view, [1, 2, 7]);
    await rm(await host.place(view, view.record.ref));
    await host.cache.packs.evict(0);
    await host.place(view, view.record.ref);
  }
