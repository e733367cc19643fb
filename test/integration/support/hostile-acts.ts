// Malicious messages that a compromised host sends to the tracker and to the hosts that read from it.
import { randomBytes } from 'node:crypto';
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { chunkLength, chunkOffset, segmentChunks } from '@quarry/content';
import type { ImageLocator, PackDescriptor, PackId } from '@quarry/content';
import { imageChannel } from '@quarry/tracker';
import { quotaChannel, segmentChannel } from '@quarry/tracker/decisions';
import type { Assignment, PackNeed, SegmentUpdate } from '@quarry/tracker/decisions';
import { memberChannel } from '../../../packages/tracker/src/stream-messages.ts';
import { PLAIN } from '../../../packages/transfer/src/blocks.ts';
import { chunksOfMask } from '../../../packages/transfer/src/segment-messages.ts';
import type { ChunkRequest } from '../../../packages/transfer/src/segment-messages.ts';
import { block } from '../../../packages/transfer/test/support/raw-peer.ts';
import type { HostileHost, Session } from './hostile-host.ts';

export const noUpdate: SegmentUpdate = { ended: [], holdings: [], needs: [], progress: [] };
export const range = (count: number): number[] => Array.from({ length: count }, (_, at) => at);

const SLICE_BYTES = 16_384;
const segments = range(64);
const noImages = { tombstones: [], announcements: [], lookups: [] };

export const newId = <T extends string>(): T => randomBytes(32).toString('hex') as T;

export function needOf(pack: PackId, wanted: readonly number[]): PackNeed {
  return { pack, segments: wanted, segmentBytes: 2 ** 19, shares: [], hasOrigin: true, urgent: [] };
}

export function largeNeedOf(pack: PackId, wanted: readonly number[] = segments): PackNeed {
  return { ...needOf(pack, wanted), shares: wanted.map(() => 255), segmentBytes: 2 ** 24 };
}

/**
 * Serves chunk requests from `bytes`, the pack's content. `bytesPerSecond` limits all responses combined. If it is 0,
 * nothing is sent.
 */
export function serveAt(bytesPerSecond: number, descriptor: PackDescriptor, bytes: Buffer) {
  const sent = { requests: 0, bytes: 0, freeAtMs: 0 };
  const serve = async ({ segment, mask }: ChunkRequest, socket: Duplex): Promise<void> => {
    sent.requests += 1;
    for (const offset of bytesPerSecond > 0 ? chunksOfMask(mask) : []) {
      const chunk = segmentChunks(descriptor.chunkCount, segment).first + offset;
      const body = bytes.subarray(chunkOffset(descriptor, chunk)).subarray(0, chunkLength(descriptor, chunk));
      const response = block(PLAIN, 1, body);
      for (let at = 0; at < response.length; at += SLICE_BYTES) {
        if (socket.destroyed) return;
        const slice = response.subarray(at, at + SLICE_BYTES);
        sent.freeAtMs = Math.max(sent.freeAtMs, performance.now()) + (1000 * slice.length) / bytesPerSecond;
        await sleep(Math.max(0, sent.freeAtMs - performance.now()), undefined, { ref: false });
        socket.write(slice);
        sent.bytes += slice.length;
      }
    }
  };
  return { serve, sent };
}

/** Reports the fake progress from `permilleAt` for each assigned stream, without reading any data. */
export function pretendToRead(host: Session, permilleAt: (ms: number) => number, running: readonly Assignment[] = []) {
  const streams = new Map(running.map((one) => [one.pack + one.segment, { ...one, atMs: performance.now() }]));
  host.onNotice(segmentChannel, ({ cancelled, assigned }) => {
    for (const one of cancelled) streams.delete(one.pack + one.segment);
    for (const one of assigned) streams.set(one.pack + one.segment, { ...one, atMs: performance.now() });
  });
  host.every(200, () => {
    const all = [...streams.values()].map((one) => ({ ...one, permille: permilleAt(performance.now() - one.atMs) }));
    const ended = all.filter(({ permille }) => permille >= 1000).map((one) => ({ ...one, outcome: 'whole' as const }));
    for (const one of ended) streams.delete(one.pack + one.segment);
    host.update(segmentChannel, { ...noUpdate, ended, progress: all.filter(({ permille }) => permille < 1000) });
  });
  return streams;
}

/** Each flood sends about one megabyte. */
export const floods: Record<string, (host: HostileHost & Session) => void> = {
  needs: (host) =>
    host.update(
      segmentChannel,
      ...range(4).map(() => ({ ...noUpdate, needs: range(2048).map(() => largeNeedOf(newId())) })),
    ),
  holdings(host) {
    const holdings = () => range(2048).map(() => ({ pack: newId<PackId>(), whole: segments, partial: [] }));
    host.update(segmentChannel, ...range(5).map(() => ({ ...noUpdate, holdings: holdings() })));
  },
  images(host) {
    const announcements = () => range(1024).map(() => ({ topic: newId(), hasRecord: true }));
    const lookups = () => range(1024).map((id) => ({ id, topic: newId(), wants: 'parent' as const }));
    host.update(
      imageChannel,
      ...range(8).map(() => ({ ...noImages, announcements: announcements(), lookups: lookups() })),
    );
  },
  tombstones(host) {
    const tombstones = () => range(1024).map(() => ({ locator: newId<ImageLocator>(), signed: randomBytes(256) }));
    host.update(imageChannel, ...range(3).map(() => ({ ...noImages, tombstones: tombstones() })));
  },
  quota(host) {
    const reads = (first: number) => range(256).map((at) => ({ id: 256 * first + at, hasSlot: true }));
    host.update(quotaChannel, ...range(400).map((at) => ({ totalBytes: 2 ** 50, reads: reads(at) })));
  },
  hellos(host) {
    const member = { ...host.member, addresses: range(16).map(() => 'x'.repeat(255)) };
    host.update(memberChannel, ...range(200).map(() => ({ member })));
  },
};
