import { cdc64k, createManifestBuilder, packId, publicScope } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test, vi } from 'vitest';
import { PlacementLog } from '../src/ingest/placement-log.ts';

const packs = ['a', 'b'].map((digit) => packId(digit.repeat(64)));

test('PlacementLog yields the same manifest as adding chunks individually, with one entry per extent', async () => {
  const length = fc.integer({ min: cdc64k.minBytes, max: cdc64k.maxBytes });
  const run = fc.record({ number: fc.nat(packs.length), first: fc.nat(3), lengths: fc.array(length) });
  const property = fc.property(fc.array(run), (runs) => {
    const log = new PlacementLog();
    const direct = createManifestBuilder({ dedupScope: publicScope, chunker: cdc64k });
    for (const { number, first, lengths } of runs) {
      const pack = packs[number];
      for (const [i, bytes] of lengths.entries()) {
        if (pack) {
          log.addChunk(number, first + i, bytes);
          direct.addChunk(pack, first + i, bytes);
        } else for (const target of [log, direct]) target.addZeros(bytes);
      }
    }
    const replayed = createManifestBuilder({ dedupScope: publicScope, chunker: cdc64k });
    const spies = [vi.spyOn(replayed, 'addChunks'), vi.spyOn(replayed, 'addZeros')];
    log.replay(replayed, packs);
    expect(replayed.build().id).toBe(direct.build().id);
    expect(spies.reduce((sum, { mock }) => sum + mock.calls.length, 0)).toBe(direct.build().extents.count);
  });
  await fc.assert(property);
});
