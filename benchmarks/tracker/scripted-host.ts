// A fake host that speaks the tracker protocol over libp2p, and reports its streams as running at link speed without
// transferring any data.
import { packId } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { certify, createIdentity, createLibp2pNetwork, parseClusterKey } from '@quarry/network';
import type { Credentials } from '@quarry/network';
import { silentLogger, systemClock as clock, systemRandom } from '@quarry/runtime';
import type { Member, Role } from '@quarry/tracker';
import { REPORT_MS, segmentChannel, WHOLE_SHARE } from '@quarry/tracker/decisions';
import type { Assignment, SegmentId, SegmentUpdate } from '@quarry/tracker/decisions';
import {
  batchMessage,
  memberChannel,
  streamLimits,
  TRACKER_PROTOCOL,
} from '../../packages/tracker/src/stream-messages.ts';

export const LINK_BYTES_PER_SECOND = 125e6;
export const SEGMENT_BYTES = 2 ** 24;
export const SEGMENTS = Array.from({ length: 16 }, (_, segment) => segment);
/** Time to receive one segment, assuming four concurrent streams that each use a quarter of the link. */
const STREAM_MS = (4000 * SEGMENT_BYTES) / LINK_BYTES_PER_SECOND;
const MAX_ATTEMPTS = 20;
const MAX_PAUSE_MS = 3000;

export interface Counts {
  messages: number;
  segments: number;
  lostSessions: number;
}

export function packsOf(sizeBytes: number): PackId[] {
  const count = Math.ceil(sizeBytes / SEGMENT_BYTES / SEGMENTS.length);
  return Array.from({ length: count }, (_, pack) => packId(pack.toString(16).padStart(64, '0')));
}

export function memberOf(peer: PeerId, role: Role): Member {
  const place = { addresses: ['/ip4/10.0.0.1/tcp/4747'], dataAddresses: [':4748'] };
  return { peer, role, host: peer.slice(-8), zone: '', version: '0', ...place };
}

export async function credentialsOf(role: Member['role'], clusterKey: string): Promise<Credentials> {
  return await certify(await createIdentity(systemRandom), { role, name: role, zone: '' }, parseClusterKey(clusterKey));
}

/**
 * Opens a tracker session, retrying like a real daemon if the tracker is busy. Closes the network if all attempts fail.
 */
async function openSession(network: Awaited<ReturnType<typeof createLibp2pNetwork>>, address: string) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await network.openMessages(await network.dialAddress(address), TRACKER_PROTOCOL, streamLimits);
    } catch (error) {
      if (attempt === MAX_ATTEMPTS) {
        await network.close();
        throw error;
      }
    }
    await clock.sleep(systemRandom.next() * MAX_PAUSE_MS);
  }
}

export async function startScriptedHost(options: { credentials: Credentials; address: string; counts: Counts }) {
  const { counts } = options;
  const base = { clock, random: systemRandom, logger: silentLogger };
  const network = await createLibp2pNetwork({ ...base, ...options.credentials }, {});
  const stream = await openSession(network, options.address);
  const running = new Map<string, { assignment: Assignment; beganMs: number; cancel: () => void }>();
  const keyOf = ({ pack, segment }: SegmentId): string => `${segment} ${pack}`;
  const finished = Promise.withResolvers<void>();
  let [left, ticks, isOver] = [Infinity, 0, false];

  const sendParts = (...parts: { channel: number; body: Uint8Array }[]): void => {
    counts.messages += 1;
    stream.send(batchMessage.encode({ parts }));
  };
  const send = (update: Partial<SegmentUpdate>): void => {
    const body = segmentChannel.update.encode({ ended: [], holdings: [], needs: [], progress: [], ...update });
    sendParts({ channel: segmentChannel.number, body });
  };
  const stop = (id: SegmentId): void => {
    running.get(keyOf(id))?.cancel();
    running.delete(keyOf(id));
  };
  const begin = (assignment: Assignment): void => {
    const beganMs = running.get(keyOf(assignment))?.beganMs ?? clock.now();
    stop(assignment);
    const cancel = clock.after(beganMs + STREAM_MS - clock.now(), () => {
      running.delete(keyOf(assignment));
      send({ ended: [{ ...assignment, outcome: 'whole' }] });
      counts.segments += 1;
      if ((left -= 1) === 0) finished.resolve();
    });
    running.set(keyOf(assignment), { assignment, beganMs, cancel });
  };
  const tick = (): void => {
    const progress = [...running.values()].map(({ assignment, beganMs }) => ({
      ...assignment,
      permille: Math.min(999, (1000 * (clock.now() - beganMs)) / STREAM_MS),
    }));
    if (progress.length > 0) send({ progress });
    else if ((ticks += 1) % 4 === 0) sendParts();
    if (!isOver) clock.after(REPORT_MS, tick);
  };

  stream.listen({
    onMessage(bytes) {
      counts.messages += 1;
      for (const { channel, body } of batchMessage.decode(bytes).parts) {
        if (channel !== segmentChannel.number) continue;
        const { cancelled, assigned } = segmentChannel.notice.decode(body);
        cancelled.forEach(stop);
        assigned.forEach(begin);
      }
    },
    onClose() {
      if (!isOver) counts.lostSessions += 1;
      finished.resolve();
    },
  });
  const hello = { member: memberOf(network.peerId, 'node') };
  sendParts({ channel: memberChannel.number, body: memberChannel.update.encode(hello) });
  tick();
  return {
    sendParts,
    download(packs: readonly PackId[]): Promise<void> {
      left = packs.length * SEGMENTS.length;
      const need = {
        segmentBytes: SEGMENT_BYTES,
        segments: SEGMENTS,
        urgent: [],
        shares: SEGMENTS.map(() => WHOLE_SHARE),
      };
      send({ needs: packs.map((pack) => ({ pack, ...need, hasOrigin: true })) });
      return finished.promise;
    },
    close(): Promise<void> {
      isOver = true;
      return network.close();
    },
  };
}
