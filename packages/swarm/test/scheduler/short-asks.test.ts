import type { PackDescriptor } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { emptyMasks, fullMasks, isEmptyMasks } from '../../src/scheduler/piece-masks.ts';
import { createSeederLedger } from '../../src/scheduler/seeder-ledger.ts';
import { A, SEEDER, create } from './driver.ts';
import type { Of } from './driver.ts';
import { peerId, somePack } from './packs.ts';

/** Packs of 64 pieces each. */
const packs = Array.from({ length: 16 }, (_, index) => somePack(256, index + 1));
const PIECES = 64;

/** A node that fetches these images from a seeder with the real ledger. The seeder has the packs in `held`. */
function createPair(images: readonly (readonly PackDescriptor[])[], held: readonly PackDescriptor[] = packs) {
  const scheduler = create();
  const ledger = createSeederLedger();
  let nowMs = 0;
  for (const pack of held) ledger.handle({ kind: 'holds', pack: pack.id, masks: fullMasks(pack) }, nowMs);
  scheduler.say({ kind: 'peerJoined', peer: SEEDER, role: 'seeder' }, nowMs);
  for (const [fetch, image] of images.entries()) {
    const wants = image.map((descriptor) => ({ descriptor, need: fullMasks(descriptor), have: emptyMasks(PIECES) }));
    scheduler.say({ kind: 'fetch', fetch, giveUpMs: 60_000, wants }, nowMs);
  }
  const answer = ({ request, entries, arriving }: Of<'ask'>): void => {
    const ask = { ask: request, asker: A, entries, arriving, distrusts: [], isLacking: held !== packs };
    const [action] = ledger.handle({ kind: 'ask', ...ask }, nowMs);
    if (action?.kind === 'dry') scheduler.say({ kind: 'dry', request, lacking: action.lacking }, nowMs);
    if (action?.kind !== 'give') return;
    const given = { pack: action.pack, piece: action.piece, mask: action.mask };
    ledger.handle({ kind: 'sent', ask: request }, nowMs);
    scheduler.say({ kind: 'verified', request, given }, nowMs);
    scheduler.say({ kind: 'present', ...given }, nowMs);
    scheduler.say({ kind: 'landed', request }, nowMs);
  };
  return {
    scheduler,
    ledger,
    now: () => nowMs,
    /** Answers the open asks for this number of milliseconds. Returns the entries of each ask. */
    run(ms: number): Of<'ask'>['entries'][] {
      return Array.from({ length: ms }).flatMap(() => {
        nowMs += 1;
        scheduler.say({ kind: 'tick' }, nowMs);
        const asks = scheduler.take('ask');
        for (const ask of asks) answer(ask);
        return asks.map(({ entries }) => entries);
      });
    },
  };
}

/** The positions in `packs` of the entries with needed chunks. */
function needed(entries: Of<'ask'>['entries'] = []): number[] {
  return entries.filter(({ need }) => !isEmptyMasks(need)).map(({ pack }) => packs.findIndex(({ id }) => id === pack));
}

describe('an ask', () => {
  test.for([4, 16])('names at most 3 packs after the start of a fetch of %i packs', (count) => {
    const pair = createPair([packs.slice(0, count)]);
    const asks = pair.run(count * PIECES);
    expect(pair.scheduler.take('done')).toHaveLength(1);
    expect(pair.ledger.status().gives).toBe(count * PIECES);
    expect(asks[0]).toHaveLength(count);
    expect(Math.max(...asks.slice(2).map((entries) => entries.length))).toBeLessThanOrEqual(3);
  });

  test('names the first packs of each fetch', () => {
    const pair = createPair([packs.slice(0, 8), packs.slice(8)]);
    expect(needed(pair.run(10).at(-1))).toEqual([0, 1, 8]);
  });

  test('names more packs in a large cluster, because other nodes get pieces while it waits', () => {
    const pair = createPair([packs]);
    const members = Array.from({ length: 64 }, (_, index) => peerId(`member-${index}`));
    pair.scheduler.say({ kind: 'members', members, newsMs: 100, isSettled: false }, 0);
    expect(needed(pair.run(10).at(-1))).toEqual([0, 1, 2, 3, 4, 5]);
  });

  test('shows chunks from other nodes until the seeder has answered, in whichever pack they are', () => {
    const pair = createPair([packs]);
    pair.run(10);
    const pack = (packs[12] as PackDescriptor).id;
    pair.scheduler.say({ kind: 'present', pack, piece: 5, mask: 0b1111 }, pair.now() + 1);
    const shown = pair.run(5).map((entries) => entries.find((entry) => entry.pack === pack)?.have[5]);
    expect(shown).toContain(0b1111);
    expect(shown.at(-1)).toBeUndefined();
  });

  test('names all packs if the seeder lacks some, so that these do not hide later ones', () => {
    const held = packs.filter((_, index) => index % 7 === 0);
    const pair = createPair([packs], held);
    pair.run(1000);
    expect(pair.ledger.status().gives).toBe(3 * PIECES);
  });
});
