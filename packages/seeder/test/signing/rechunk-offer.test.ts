// Tests offers that reference public packs the seeder did not create, which hosts have after the cluster key is
// replaced.
import { publicScope } from '@quarry/content';
import { expect, onTestFinished, test } from 'vitest';
import { openDiskSeeder } from '../test-seeder.ts';
import { diskChunks, forgeOffer, putImage, RED, strayPacks, writePack } from './offering.ts';

test.for([
  { dedupScope: RED, hasData: true },
  { dedupScope: RED, hasData: false },
  { dedupScope: publicScope, hasData: true },
  { dedupScope: publicScope, hasData: false },
])(
  'rechunks an offer in $dedupScope that references unknown public packs (host has base image: $hasData)',
  async (given) => {
    const { dedupScope, hasData } = given;
    const seeder = await openDiskSeeder({});
    onTestFinished(seeder.close);
    const host = seeder.addHost();
    const base = diskChunks(4, 1);
    const changes = diskChunks(2, 2);
    const baseImage = await putImage(seeder, 'base', Buffer.concat(base), publicScope);
    if (!hasData) await seeder.signing.signImage(seeder.origin, baseImage, {});
    const bytes = Buffer.concat([...base, Buffer.alloc(65_536), ...changes]);
    const image = await putImage(seeder, 'snapshot', bytes, dedupScope);
    const withGuess = await writePack(host, publicScope, [...diskChunks(1, 3), ...base], { hasData });
    const [unknown] = Array.from(host.cache.inventory(), ({ pack }) => pack);
    const places = [...withGuess.slice(1), 'zeros' as const, ...(await writePack(host, dedupScope, changes))];
    const offers = [await forgeOffer(host, image, places)];
    seeder.originUse.readBytes = 0;

    const { manifest, method } = await seeder.signing.signImage(seeder.origin, image, { offers });

    expect([method, seeder.originUse.readBytes]).toEqual(['offered', 0]);
    expect((await seeder.read(image.ref)).equals(bytes)).toBe(true);
    expect(manifest.packs).not.toContain(unknown);
    expect(await strayPacks(seeder)).toEqual([]);
  },
);
