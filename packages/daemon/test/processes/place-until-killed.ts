// Repeatedly creates base files in the directory given as the first argument, until the process is killed. Prints a
// line before each image.
import { rm } from 'node:fs/promises';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { openRawFileHost, publishRelatedRawImages } from '../support/raw-file-host.ts';

const seeder = createTestNode();
const rawImages = await publishRelatedRawImages(seeder);
const host = await openRawFileHost(seeder, process.argv[2] ?? '');
for (;;)
  for (const rawImage of rawImages) {
    console.log(rawImage.record.ref);
    await host.read(rawImage, [1, 2, 7]);
    await rm(await host.place(rawImage, rawImage.record.ref));
    await host.cache.packs.evict(0);
    await host.place(rawImage, rawImage.record.ref);
  }
